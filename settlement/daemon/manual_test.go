package daemon

import (
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/cli/manual"
)

// docs/reference/server-config.md has every key of server.hcl, and its default.
func TestManualHasEveryKey(t *testing.T) {
	manual.CheckNames(t, "docs/reference/server-config.md", "server.hcl", manual.Keys(reflect.TypeFor[Config]()))
	// What a file comes to, block by block.
	resolved := func(text string) []any {
		cfg, err := load(t, "data_dir = \"/x\"\n"+text)
		if err != nil {
			t.Fatal(err)
		}
		fines, err := cfg.Fines.enforcer()
		if err != nil {
			t.Fatal(err)
		}
		failover, err := cfg.Failover.evictor()
		if err != nil {
			t.Fatal(err)
		}
		runWait, err := cfg.Failover.runWaitLimit()
		if err != nil {
			t.Fatal(err)
		}
		limits, err := cfg.Limits.limits()
		if err != nil {
			t.Fatal(err)
		}
		cfg.Rate.Sources = []RateSource{{Name: "a", URL: "https://a.example", Path: "x"}, {Name: "b", URL: "https://b.example", Path: "x"}}
		rate, err := cfg.Rate.feed()
		if err != nil {
			t.Fatal(err)
		}
		tenants, err := cfg.Tenants.read()
		if err != nil {
			t.Fatal(err)
		}
		tenants.Quotas = nil
		cfg.Fines, cfg.Failover, cfg.Limits, cfg.Rate = nil, nil, nil, nil
		return []any{cfg.Name, cfg.Listen, cfg.RaftAddr, cfg.Nomad, cfg.LogLevel, cfg.LogFormat, cfg.MetricsPublic, cfg.Dashboard, cfg.TrustClock, cfg.BootstrapExpect,
			fines, failover, runWait, limits, rate, tenants}
	}
	sources := "  source \"a\" {\n    url = \"https://a.example\"\n    path = \"x\"\n  }\n  source \"b\" {\n    url = \"https://b.example\"\n    path = \"x\"\n  }\n"
	got := manual.Defaults(t, "docs/reference/server-config.md", "server.hcl", "rate", sources)
	if diff := cmp.Diff(resolved("rate {\n"+sources+"}\n"), resolved(got), cmp.Exporter(func(reflect.Type) bool { return true })); diff != "" {
		t.Errorf("defaults in docs/reference/server-config.md that are not the code's (-code +page):\n%s", diff)
	}
}
