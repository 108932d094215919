package main

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/path"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// The provider never creates a resource over an object that the ledger already has: another
// Terraform state may manage that object, and a destroy here would end it. The plan reports
// the conflict, before an apply has destroyed or forgotten anything. Values that are
// unknown at plan time are empty here, and match nothing.

// conflict describes why a resource can't be created.
type conflict struct{ attribute, summary, detail string }

// planTimeout bounds the check for conflicts during a plan, which may run before the
// servers exist.
const planTimeout = 5 * time.Second

func (o *conflict) report(diags *diag.Diagnostics) {
	diags.AddAttributeError(path.Root(o.attribute), o.summary, o.detail)
}

// existsConflict returns the conflict with an existing object that can be imported under
// id.
func existsConflict(kind, attribute, id, what string) *conflict {
	return &conflict{attribute, "It exists already", fmt.Sprintf("%s.\n\nIf it is this one, import it: terraform import joule_%s.NAME %s\n"+
		"If only its address in this configuration has changed, write a moved block.", what, kind, id)}
}

func retiredConflict(attribute, host string) *conflict {
	return &conflict{attribute, "The host is retired",
		fmt.Sprintf("Host %q was retired permanently: remove it from the configuration, or enrol the machine under another name, with a new key.", host)}
}

func customerConflict(ctx context.Context, c api, m *customerModel) (*conflict, error) {
	if name := m.Name.ValueString(); name != "" {
		if there, err := hasAccount(ctx, c, "customer/"+name); err != nil || there {
			return existsConflict("customer", "name", name, fmt.Sprintf("The ledger has a customer %q", name)), err
		}
	}
	// Older servers refuse this query. The ledger then reports the conflict at apply time.
	if owner, err := c.GetCustomer(ctx, &joulev1.GetCustomerRequest{Namespace: m.Namespace.ValueString()}); err == nil && owner.Namespace == m.Namespace.ValueString() {
		return existsConflict("customer", "namespace", owner.Name, fmt.Sprintf("The namespace %q belongs to customer %q", owner.Namespace, owner.Name)), nil
	}
	return nil, nil
}

func supplierConflict(ctx context.Context, c api, m *supplierModel) (*conflict, error) {
	name := m.Name.ValueString()
	if there, err := hasAccount(ctx, c, "supplier/"+name); err != nil || !there {
		return nil, err
	}
	return existsConflict("supplier", "name", name, fmt.Sprintf("The ledger has a supplier %q", name)), nil
}

func hostConflict(ctx context.Context, c api, m *hostModel) (*conflict, error) {
	all, err := allHosts(ctx, c, "")
	key := hostKey.value(m.PublicKey)
	for _, h := range all {
		attribute := "name"
		if h.Name != m.Name.ValueString() {
			attribute = "public_key"
			if !bytes.Equal(h.PublicKey, key[:]) {
				continue
			}
		}
		if h.Retired {
			return retiredConflict(attribute, h.Name), nil
		}
		return existsConflict("host", attribute, h.Name, fmt.Sprintf("Host %q of supplier %q has this %s", h.Name, h.Supplier, attribute)), nil
	}
	return nil, err
}

func offerConflict(ctx context.Context, c api, m *offerModel) (*conflict, error) {
	switch h, err := hostNamed(ctx, c, m.Host.ValueString()); {
	case h.GetRetired():
		return retiredConflict("host", h.Name), nil
	case h.GetOffer() != nil:
		return existsConflict("offer", "host", h.Name, fmt.Sprintf("Host %q has an offer, which this one would replace with all its prices", h.Name)), nil
	default:
		return nil, err
	}
}
