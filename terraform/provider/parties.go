package main

import (
	"context"
	"crypto/ed25519"
	"errors"

	"github.com/hashicorp/terraform-plugin-framework-validators/stringvalidator"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/planmodifier"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/stringdefault"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

// immutableString returns a required, non-empty attribute that can't be changed.
func immutableString(description string, validators ...validator.String) schema.StringAttribute {
	return schema.StringAttribute{Required: true, Description: description, Validators: append(validators, stringvalidator.LengthAtLeast(1)),
		PlanModifiers: []planmodifier.String{immutable{}}}
}

type customerModel struct {
	Name      types.String `tfsdk:"name"`
	Namespace types.String `tfsdk:"namespace"`
	PayIn     types.String `tfsdk:"pay_in"`
}

var currencies = map[string]joulev1.Currency{"usd": joulev1.Currency_CURRENCY_USD, "joule": joulev1.Currency_CURRENCY_JOULE}

func newCustomer() resource.Resource {
	payIn := immutableString("Currency of the balance that leases are paid from: usd or joule. Default: usd.", stringvalidator.OneOf("usd", "joule"))
	payIn.Required, payIn.Optional, payIn.Computed, payIn.Default = false, true, true, stringdefault.StaticString("usd")
	return &resourceType[customerModel]{
		name: "customer", findConflict: customerConflict,
		schema: schema.Schema{Description: "A customer: a Nomad namespace with a balance.", Attributes: map[string]schema.Attribute{
			"name":      immutableString("The name in the ledger."),
			"namespace": immutableString("The Nomad namespace whose jobs it pays for."),
			"pay_in":    payIn,
		}},
		destroyWarning: "The ledger never deletes a customer. The customer keeps its balance and can still run jobs; Terraform only stops managing it.",
		create: func(ctx context.Context, c api, m *customerModel) error {
			name, namespace, payIn := m.Name.ValueString(), m.Namespace.ValueString(), m.PayIn.ValueString()
			var nomadError string
			err := callIdempotent(ctx, func(key string) error {
				resp, err := c.CreateCustomer(ctx, &joulev1.CreateCustomerRequest{Key: key, Name: name, Namespace: namespace, PayIn: currencies[payIn]})
				nomadError = resp.GetNomadError()
				return err
			})
			if nomadError != "" {
				return &warning{"The Nomad namespace " + namespace + " isn't set up", nomadError + "\n\nSee docs/guides/operator/nomad.md."}
			}
			return err
		},
		read: func(ctx context.Context, c api, m *customerModel) (bool, error) {
			customer, err := c.GetCustomer(ctx, &joulev1.GetCustomerRequest{Customer: m.Name.ValueString()})
			if notFound(err) {
				return false, nil
			}
			if err != nil {
				return false, err
			}
			m.Namespace = types.StringValue(customer.Namespace)
			for name, currency := range currencies {
				if currency == customer.PayIn {
					m.PayIn = types.StringValue(name)
				}
			}
			return true, nil
		},
		fromImportID:    func(id string) (customerModel, error) { return customerModel{Name: types.StringValue(id)}, nil },
		errorAttributes: map[joulev1.ErrorReason]string{joulev1.ErrorReason_ERROR_REASON_EXISTS: "name"},
	}
}

// hasAccount asks whether a customer or supplier is in the ledger.
func hasAccount(ctx context.Context, c api, name string) (bool, error) {
	resp, err := c.ListAccounts(ctx, &joulev1.ListAccountsRequest{Name: name})
	if notFound(err) {
		return false, nil
	}
	return len(resp.GetAccounts()) > 0, err
}

type supplierModel struct {
	Name types.String `tfsdk:"name"`
}

func newSupplier() resource.Resource {
	return &resourceType[supplierModel]{
		name: "supplier", findConflict: supplierConflict,
		schema: schema.Schema{Description: "A supplier: an owner of hosts.", Attributes: map[string]schema.Attribute{
			"name": immutableString("The name in the ledger."),
		}},
		destroyWarning: "The ledger never deletes a supplier. The supplier keeps its balance and stake; Terraform only stops managing it.",
		create: func(ctx context.Context, c api, m *supplierModel) error {
			name := m.Name.ValueString()
			return callIdempotent(ctx, func(key string) error {
				_, err := c.CreateSupplier(ctx, &joulev1.CreateSupplierRequest{Key: key, Name: name})
				return err
			})
		},
		read: func(ctx context.Context, c api, m *supplierModel) (bool, error) {
			return hasAccount(ctx, c, "supplier/"+m.Name.ValueString())
		},
		fromImportID:    func(id string) (supplierModel, error) { return supplierModel{Name: types.StringValue(id)}, nil },
		errorAttributes: map[joulev1.ErrorReason]string{joulev1.ErrorReason_ERROR_REASON_EXISTS: "name"},
	}
}

type hostModel struct {
	Name      types.String `tfsdk:"name"`
	Supplier  types.String `tfsdk:"supplier"`
	Class     types.String `tfsdk:"class"`
	PublicKey types.String `tfsdk:"public_key"`
}

func newHost() resource.Resource {
	return &resourceType[hostModel]{
		name: "host", findConflict: hostConflict, hostAttribute: "name",
		schema: schema.Schema{Description: "A supplier's machine. Destroying the resource retires the host.", Attributes: map[string]schema.Attribute{
			"name":     immutableString("The name to enroll the host under."),
			"supplier": immutableString("The supplier who owns the host."),
			"class":    immutableString("crowd or datacenter.", stringvalidator.OneOf("crowd", "datacenter")),
			"public_key": schema.StringAttribute{Required: true, Description: "The host's public key, as printed by joule host key on the machine.",
				Validators: []validator.String{hostKey}, PlanModifiers: []planmodifier.String{hostKey, immutable{}}},
		}},
		destroyWarning: "The host is retired permanently: it gets no new leases, and its name can't be reused. Its open leases run to completion.",
		create: func(ctx context.Context, c api, m *hostModel) error {
			name, supplier, class, public := m.Name.ValueString(), m.Supplier.ValueString(), m.Class.ValueString(), hostKey.value(m.PublicKey)
			return callIdempotent(ctx, func(key string) error {
				_, err := c.EnrollHost(ctx, &joulev1.EnrollHostRequest{Key: key, Name: name, Supplier: supplier, Class: class, PublicKey: public[:]})
				return err
			})
		},
		read: func(ctx context.Context, c api, m *hostModel) (bool, error) {
			h, err := hostNamed(ctx, c, m.Name.ValueString())
			if err != nil || h == nil {
				return false, err
			}
			m.Supplier, m.Class = types.StringValue(h.Supplier), types.StringValue(h.Class)
			m.PublicKey = hostKey.refresh(m.PublicKey, [ed25519.PublicKeySize]byte(h.PublicKey))
			return true, nil
		},
		destroy: func(ctx context.Context, c api, m *hostModel) error {
			name := m.Name.ValueString()
			h, err := hostNamed(ctx, c, name)
			if err != nil || h == nil || h.Retired {
				return err
			}
			_, err = c.RetireHost(ctx, &joulev1.RetireHostRequest{Key: newIdempotencyKey(), Host: name})
			return err
		},
		fromImportID:    func(id string) (hostModel, error) { return hostModel{Name: types.StringValue(id)}, nil },
		errorAttributes: map[joulev1.ErrorReason]string{joulev1.ErrorReason_ERROR_REASON_EXISTS: "name", joulev1.ErrorReason_ERROR_REASON_NOT_FOUND: "supplier"},
	}
}

// allHosts lists a supplier's hosts, or everybody's.
func allHosts(ctx context.Context, c api, supplier string) ([]*joulev1.Host, error) {
	var all []*joulev1.Host
	for after := uint32(0); ; {
		resp, err := c.ListHosts(ctx, &joulev1.ListHostsRequest{Supplier: supplier, AfterId: after, PageSize: 10_000})
		if err != nil {
			return nil, err
		}
		all = append(all, resp.Hosts...)
		if !resp.More || len(resp.Hosts) == 0 {
			return all, nil
		}
		after = resp.Hosts[len(resp.Hosts)-1].Id
	}
}

// hostNamed returns the host with that name, or nil if there is none.
func hostNamed(ctx context.Context, c api, name string) (*joulev1.Host, error) {
	all, err := allHosts(ctx, c, "")
	for _, h := range all {
		if h.Name == name {
			return h, nil
		}
	}
	return nil, err
}

func notFound(err error) bool {
	var refused *client.Error
	return errors.As(err, &refused) && refused.Reason == joulev1.ErrorReason_ERROR_REASON_NOT_FOUND
}
