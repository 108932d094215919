package main

import (
	"context"
	"math"
	"testing"

	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/types"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Terraform refuses a provider with a schema that contradicts itself only when
// somebody uses it.
func TestSchemas(t *testing.T) {
	ctx := context.Background()
	for _, make := range newProvider().Resources(ctx) {
		var resp resource.SchemaResponse
		make().Schema(ctx, resource.SchemaRequest{}, &resp)
		if diags := resp.Schema.ValidateImplementation(ctx); diags.HasError() || len(resp.Schema.Attributes) == 0 {
			t.Errorf("%T: %v", make(), diags)
		}
	}
	for _, make := range newProvider().DataSources(ctx) {
		var resp datasource.SchemaResponse
		make().Schema(ctx, datasource.SchemaRequest{}, &resp)
		if diags := resp.Schema.ValidateImplementation(ctx); diags.HasError() || len(resp.Schema.Attributes) == 0 {
			t.Errorf("%T: %v", make(), diags)
		}
	}
}

func TestKeepRewritesOnlyWhatChanged(t *testing.T) {
	for _, c := range []struct {
		text string
		now  int64
		want string
	}{
		{"1.0", 1e9, "1.0"},
		{"1_000", 1000e9, "1_000"},
		{"1.0", 2e9, "2.00"},
		{"", 5e7, "0.05"},
	} {
		if got := usd.refresh(types.StringValue(c.text), c.now).ValueString(); got != c.want {
			t.Errorf("%q, and the ledger has %d nUSD: got %q, want %q", c.text, c.now, got, c.want)
		}
	}
}

func TestPerHour(t *testing.T) {
	for _, c := range []struct {
		prices                      *joulev1.Prices
		milliCores, memoryMiB, gpus int64
		want                        string
	}{
		{&joulev1.Prices{BaseNusdPerHour: 7, CpuNusdPerHour: 10, GpuNusdPerHour: 100, MemoryNusdPerHour: 4}, 1500, 512, 2, "224"},
		{&joulev1.Prices{CpuNusdPerHour: 1}, 1, 0, 0, "1"}, // rounded up: never promised too cheap
		{&joulev1.Prices{}, 1000, 1024, 1, "0"},
		{&joulev1.Prices{CpuNusdPerHour: math.MaxInt64}, 2000, 0, 0, "18446744073709551614"},
	} {
		if got := perHour(c.prices, c.milliCores, c.memoryMiB, c.gpus).String(); got != c.want {
			t.Errorf("%v for %d milli-cores, %d MiB, %d GPUs: got %s, want %s", c.prices, c.milliCores, c.memoryMiB, c.gpus, got, c.want)
		}
	}
}
