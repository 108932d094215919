package main

import (
	"context"
	"fmt"
	"math/big"

	"github.com/hashicorp/terraform-plugin-framework-validators/int64validator"
	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/datasource/schema"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/textfile"
)

// dataSource implements a data source whose model is M.
type dataSource[M any] struct {
	name              string // after joule_
	schema            schema.Schema
	read              func(ctx context.Context, c api, m *M) error
	notFoundAttribute string // the attribute to which a not-found error is attached

	api api
}

func (s *dataSource[M]) Metadata(_ context.Context, req datasource.MetadataRequest, resp *datasource.MetadataResponse) {
	resp.TypeName = req.ProviderTypeName + "_" + s.name
}

func (s *dataSource[M]) Schema(_ context.Context, _ datasource.SchemaRequest, resp *datasource.SchemaResponse) {
	resp.Schema = s.schema
}

func (s *dataSource[M]) Configure(_ context.Context, req datasource.ConfigureRequest, _ *datasource.ConfigureResponse) {
	s.api, _ = req.ProviderData.(api) // nil while Terraform only validates
}

func (s *dataSource[M]) Read(ctx context.Context, req datasource.ReadRequest, resp *datasource.ReadResponse) {
	var m M
	resp.Diagnostics.Append(req.Config.Get(ctx, &m)...)
	if resp.Diagnostics.HasError() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := s.read(ctx, s.api, &m)
	switch {
	case err == nil:
		resp.Diagnostics.Append(resp.State.Set(ctx, &m)...)
	case notFound(err):
		resp.Diagnostics.AddAttributeError(path.Root(s.notFoundAttribute), "The ledger has no such name", err.Error())
	default:
		summary, detail := explain(err)
		resp.Diagnostics.AddError(summary, detail)
	}
}

type hostRow struct {
	Name       types.String `tfsdk:"name"`
	Supplier   types.String `tfsdk:"supplier"`
	Class      types.String `tfsdk:"class"`
	Offer      *pricesModel `tfsdk:"offer"`
	Connected  types.Bool   `tfsdk:"connected"`
	OpenLeases types.Int64  `tfsdk:"open_leases"`
	Retired    types.Bool   `tfsdk:"retired"`
	Refused    types.String `tfsdk:"refused"`
}

type hostsModel struct {
	Supplier types.String `tfsdk:"supplier"`
	Hosts    []hostRow    `tfsdk:"hosts"`
}

func newHosts() datasource.DataSource {
	computed := func(d string) schema.StringAttribute { return schema.StringAttribute{Computed: true, Description: d} }
	prices := map[string]schema.Attribute{}
	for i, f := range new(pricesModel).fields() {
		prices[dimension.Table[i].Name] = computed(f.inHosts)
	}
	return &dataSource[hostsModel]{
		name: "hosts", notFoundAttribute: "supplier",
		schema: schema.Schema{Description: "The enrolled hosts and their current state.", Attributes: map[string]schema.Attribute{
			"supplier": schema.StringAttribute{Optional: true, Description: "Only this supplier's hosts. Default: all hosts."},
			"hosts": schema.ListNestedAttribute{Computed: true, NestedObject: schema.NestedAttributeObject{Attributes: map[string]schema.Attribute{
				"name": computed("The host's name."), "supplier": computed("The supplier who owns the host."), "class": computed("crowd or datacenter."),
				"offer":       schema.SingleNestedAttribute{Computed: true, Description: "The host's prices, in USD an hour unless noted; null if it has no offer.", Attributes: prices},
				"connected":   schema.BoolAttribute{Computed: true, Description: "Whether the host is connected to the server that was queried."},
				"open_leases": schema.Int64Attribute{Computed: true, Description: "Number of open leases."},
				"retired":     schema.BoolAttribute{Computed: true, Description: "Whether the host is retired."},
				"refused":     computed("Why the host gets no new leases; empty if it does get them."),
			}}},
		}},
		read: func(ctx context.Context, c api, m *hostsModel) error {
			all, err := allHosts(ctx, c, m.Supplier.ValueString())
			m.Hosts = []hostRow{}
			for _, h := range all {
				row := hostRow{Name: types.StringValue(h.Name), Supplier: types.StringValue(h.Supplier), Class: types.StringValue(h.Class), Connected: types.BoolValue(h.Connected),
					OpenLeases: types.Int64Value(int64(h.OpenLeases)), Retired: types.BoolValue(h.Retired), Refused: types.StringValue(h.Refused)}
				if o := h.Offer; o != nil {
					row.Offer = new(pricesModel)
					for i, nusd := range o.Vector() {
						*row.Offer.fields()[i].value = dollars(nusd)
					}
				}
				m.Hosts = append(m.Hosts, row)
			}
			return err
		},
	}
}

func dollars(nusd int64) types.String { return types.StringValue(money.Number(money.USD, nusd)) }

type balanceModel struct {
	Account types.String `tfsdk:"account"`
	USD     types.String `tfsdk:"usd"`
	Joule   types.String `tfsdk:"joule"`
}

func newBalance() datasource.DataSource {
	return &dataSource[balanceModel]{
		name: "balance", notFoundAttribute: "account",
		schema: schema.Schema{Description: "An account's current balances.", Attributes: map[string]schema.Attribute{
			"account": schema.StringAttribute{Required: true, Description: "The account's name, such as customer/acme or supplier/west-dc; joule balance lists all."},
			"usd":     schema.StringAttribute{Computed: true, Description: "The USD balance; null if the account holds no USD."},
			"joule":   schema.StringAttribute{Computed: true, Description: "The JOULE balance; null if the account holds no JOULE."},
		}},
		read: func(ctx context.Context, c api, m *balanceModel) error {
			resp, err := c.ListAccounts(ctx, &joulev1.ListAccountsRequest{Name: m.Account.ValueString()})
			for _, a := range resp.GetAccounts() {
				if a.Name != m.Account.ValueString() {
					continue
				}
				if a.Currency == joulev1.Currency_CURRENCY_JOULE {
					m.Joule = types.StringValue(money.Number(money.Joule, a.Balance))
				} else {
					m.USD = dollars(a.Balance)
				}
			}
			return err
		},
	}
}

type estimateModel struct {
	MilliCores types.Int64  `tfsdk:"milli_cores"`
	MemoryMiB  types.Int64  `tfsdk:"memory_mib"`
	GPUs       types.Int64  `tfsdk:"gpus"`
	Class      types.String `tfsdk:"class"`
	Host       types.String `tfsdk:"host"`
	PerHour    types.String `tfsdk:"usd_per_hour"`
}

func newPriceEstimate() datasource.DataSource {
	size := func(d string, required bool) schema.Int64Attribute {
		return schema.Int64Attribute{Required: required, Optional: !required, Description: d, Validators: []validator.Int64{int64validator.Between(0, 1<<31)}}
	}
	return &dataSource[estimateModel]{
		name: "price_estimate", notFoundAttribute: "class",
		schema: schema.Schema{Description: "A task's hourly cost at full CPU use on the cheapest host that currently takes leases. Does not check that the host has room.", Attributes: map[string]schema.Attribute{
			"milli_cores":  size("CPU that the task uses, in thousandths of a core.", true),
			"memory_mib":   size("MiB of memory that the task reserves.", true),
			"gpus":         size("Number of GPUs. Default: 0.", false),
			"class":        schema.StringAttribute{Optional: true, Description: "Only hosts of this class: crowd or datacenter."},
			"host":         schema.StringAttribute{Computed: true, Description: "The cheapest host; null if no host takes leases."},
			"usd_per_hour": schema.StringAttribute{Computed: true, Description: "The task's hourly cost on that host, in USD; null if no host takes leases."},
		}},
		read: func(ctx context.Context, c api, m *estimateModel) error {
			all, err := allHosts(ctx, c, "")
			var least *big.Int
			for _, h := range all {
				if h.Offer == nil || h.Retired || h.Refused != "" || m.Class.ValueString() != "" && h.Class != m.Class.ValueString() {
					continue
				}
				if cost := perHour(h.Offer, m.MilliCores.ValueInt64(), m.MemoryMiB.ValueInt64(), m.GPUs.ValueInt64()); least == nil || cost.Cmp(least) < 0 {
					least, m.Host = cost, types.StringValue(h.Name)
				}
			}
			if least != nil && least.IsInt64() {
				m.PerHour = dollars(least.Int64())
			}
			return err
		},
	}
}

type hostKeyModel struct {
	File      types.String `tfsdk:"file"`
	PublicKey types.String `tfsdk:"public_key"`
}

// newHostKey returns a data source that reads a host's key at apply time. Terraform's
// file() would read it at plan time, before the machine exists and has made its key.
func newHostKey() datasource.DataSource {
	return &dataSource[hostKeyModel]{
		name: "host_key", notFoundAttribute: "file",
		schema: schema.Schema{Description: "A host's public key, from a file that may be created in the same apply.", Attributes: map[string]schema.Attribute{
			"file":       schema.StringAttribute{Required: true, Description: "File with the output of joule host key."},
			"public_key": schema.StringAttribute{Computed: true, Description: "The key in hex."},
		}},
		read: func(_ context.Context, _ api, m *hostKeyModel) error {
			text, err := textfile.Read(m.File.ValueString())
			if err != nil {
				return err
			}
			key, err := hostKey.parse(textfile.Trim(string(text)))
			if err != nil {
				return fmt.Errorf("%s has no public key in it: it must be what joule host key prints", m.File.ValueString())
			}
			m.PublicKey = types.StringValue(hostKey.print(key))
			return nil
		},
	}
}

// perHour returns an offer's hourly price for a task in nUSD, rounded up. The products can
// overflow an int64.
func perHour(p *joulev1.Prices, milliCores, memoryMiB, gpus int64) *big.Int {
	const parts = dimension.GrainMultiple
	prices, sum := p.Vector(), big.NewInt(parts-1)
	for i, granted := range dimension.Granted(milliCores, memoryMiB, gpus) {
		sum.Add(sum, new(big.Int).Mul(big.NewInt(prices[i]), big.NewInt(granted*(parts/dimension.Table[i].Grain))))
	}
	return sum.Div(sum, big.NewInt(parts))
}
