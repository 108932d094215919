package main

import (
	"cmp"
	"context"
	"os"

	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/provider"
	"github.com/hashicorp/terraform-plugin-framework/provider/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/textfile"
)

// api is the settlement service, as the resources call it.
type api = joulev1connect.SettlementServiceClient

type jouleProvider struct{}

func newProvider() provider.Provider { return jouleProvider{} }

type providerModel struct {
	Address   types.String `tfsdk:"address"`
	CAFile    types.String `tfsdk:"ca_file"`
	TokenFile types.String `tfsdk:"token_file"`
}

func (jouleProvider) Metadata(_ context.Context, _ provider.MetadataRequest, resp *provider.MetadataResponse) {
	resp.TypeName, resp.Version = "joule", version
}

func (jouleProvider) Schema(_ context.Context, _ provider.SchemaRequest, resp *provider.SchemaResponse) {
	resp.Schema = schema.Schema{
		Description: "Customers, suppliers, hosts, offers and policies of a Joule settlement cluster.",
		Attributes: map[string]schema.Attribute{
			"address":    schema.StringAttribute{Optional: true, Description: "URL of a settlement server. Default: JOULE_ADDR, then http://127.0.0.1:7433."},
			"ca_file":    schema.StringAttribute{Optional: true, Description: "File with the servers' CA certificate. Default: JOULE_CA_FILE, then the system's CAs."},
			"token_file": schema.StringAttribute{Optional: true, Description: "File with the API token. It is read on each run, and never stored in the state. Default: JOULE_TOKEN_FILE, then no token."},
		},
	}
}

// Configure makes the client; it connects on the first call.
func (jouleProvider) Configure(ctx context.Context, req provider.ConfigureRequest, resp *provider.ConfigureResponse) {
	var m providerModel
	resp.Diagnostics.Append(req.Config.Get(ctx, &m)...)
	for name, v := range map[string]types.String{"address": m.Address, "ca_file": m.CAFile, "token_file": m.TokenFile} {
		if v.IsUnknown() {
			resp.Diagnostics.AddAttributeError(path.Root(name), "Not known yet", name+" must be known when Terraform plans: it can't come from a resource of the same apply.")
		}
	}
	if resp.Diagnostics.HasError() {
		return
	}
	secret := ""
	if file := cmp.Or(m.TokenFile.ValueString(), os.Getenv("JOULE_TOKEN_FILE")); file != "" {
		text, err := textfile.Read(file)
		if err != nil {
			resp.Diagnostics.AddAttributeError(path.Root("token_file"), "The token can't be read", err.Error())
			return
		}
		secret = textfile.Trim(string(text))
		if secret == "" {
			resp.Diagnostics.AddAttributeError(path.Root("token_file"), "The token can't be read", file+" is empty.")
			return
		}
	}
	address := cmp.Or(m.Address.ValueString(), os.Getenv("JOULE_ADDR"), "http://127.0.0.1:7433")
	c, err := client.Dial(address, cmp.Or(m.CAFile.ValueString(), os.Getenv("JOULE_CA_FILE")), client.WithToken(secret))
	if err != nil {
		resp.Diagnostics.AddAttributeError(path.Root("address"), "No client for this server", err.Error())
		return
	}
	resp.ResourceData, resp.DataSourceData = c, c
}

func (jouleProvider) Resources(context.Context) []func() resource.Resource {
	return []func() resource.Resource{newCustomer, newSupplier, newHost, newOffer, newStakePolicy, newFineSchedule, newRateGuard}
}

func (jouleProvider) DataSources(context.Context) []func() datasource.DataSource {
	return []func() datasource.DataSource{newHosts, newHostKey, newBalance, newPriceEstimate}
}
