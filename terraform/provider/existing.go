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

// A resource is never created over what the ledger has: that may be another state's, and a
// destroy here would end it. The plan says so, before an apply has destroyed or forgotten
// anything. Values that the plan doesn't know yet are empty here, and match nothing.

// obstacle is why a resource can't be created.
type obstacle struct{ attribute, summary, detail string }

// planPatience bounds the search for one in a plan, which may come before the servers exist.
const planPatience = 5 * time.Second

func (o *obstacle) report(diags *diag.Diagnostics) {
	diags.AddAttributeError(path.Root(o.attribute), o.summary, o.detail)
}

// exists is the obstacle of something that can be imported under id.
func exists(kind, attribute, id, what string) *obstacle {
	return &obstacle{attribute, "It exists already", fmt.Sprintf("%s.\n\nIf it is this one, import it: terraform import joule_%s.NAME %s\n"+
		"If only its address in this configuration has changed, write a moved block.", what, kind, id)}
}

func retired(attribute, host string) *obstacle {
	return &obstacle{attribute, "The host is retired",
		fmt.Sprintf("Host %q was retired, which is for good: remove it from the configuration, or enrol the machine under another name, with a new key.", host)}
}

func customerObstacle(ctx context.Context, c api, m *customerModel) (*obstacle, error) {
	if name := m.Name.ValueString(); name != "" {
		if there, err := hasAccount(ctx, c, "customer/"+name); err != nil || there {
			return exists("customer", "name", name, fmt.Sprintf("The ledger has a customer %q", name)), err
		}
	}
	// Servers of earlier versions refuse this question. The ledger then says it at the apply.
	if owner, err := c.GetCustomer(ctx, &joulev1.GetCustomerRequest{Namespace: m.Namespace.ValueString()}); err == nil && owner.Namespace == m.Namespace.ValueString() {
		return exists("customer", "namespace", owner.Name, fmt.Sprintf("The namespace %q belongs to customer %q, for good", owner.Namespace, owner.Name)), nil
	}
	return nil, nil
}

func supplierObstacle(ctx context.Context, c api, m *supplierModel) (*obstacle, error) {
	name := m.Name.ValueString()
	if there, err := hasAccount(ctx, c, "supplier/"+name); err != nil || !there {
		return nil, err
	}
	return exists("supplier", "name", name, fmt.Sprintf("The ledger has a supplier %q", name)), nil
}

func hostObstacle(ctx context.Context, c api, m *hostModel) (*obstacle, error) {
	all, err := allHosts(ctx, c, "")
	key := hostKey.value(m.PublicKey)
	for _, h := range all {
		attribute := "name"
		if h.Name != m.Name.ValueString() {
			if attribute = "public_key"; !bytes.Equal(h.PublicKey, key[:]) {
				continue
			}
		}
		if h.Retired {
			return retired(attribute, h.Name), nil
		}
		return exists("host", attribute, h.Name, fmt.Sprintf("Host %q of supplier %q has this %s", h.Name, h.Supplier, attribute)), nil
	}
	return nil, err
}

func offerObstacle(ctx context.Context, c api, m *offerModel) (*obstacle, error) {
	switch h, err := hostNamed(ctx, c, m.Host.ValueString()); {
	case h.GetRetired():
		return retired("host", h.Name), nil
	case h.GetOffer() != nil:
		return exists("offer", "host", h.Name, fmt.Sprintf("Host %q has an offer, which this one would replace with all its prices", h.Name)), nil
	default:
		return nil, err
	}
}
