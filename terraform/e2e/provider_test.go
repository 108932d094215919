package e2e

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const key = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a" // of RFC 8032's first test

// everything has each resource, with amounts in other words than the ledger's.
const everything = `
resource "joule_customer" "acme" {
  name      = "acme"
  namespace = "acme-prod"
}
resource "joule_supplier" "west" {
  name = "west-dc"
}
resource "joule_host" "dc1" {
  name       = "dc-1"
  supplier   = joule_supplier.west.name
  class      = "datacenter"
  public_key = "` + key + `"
}
resource "joule_offer" "dc1" {
  host   = joule_host.dc1.name
  base   = "0.90"
  cpu    = "0.0900"
  memory = "1_0"

  traffic = "0.02"
  disk    = "0.0002"
}
resource "joule_stake_policy" "this" {
  base_per_host = "100.0"
  factor        = "150.0%"
  unbond        = "168h"
}
resource "joule_rate_guard" "this" {
  max_age   = "2m"
  deviation = "10%"
  window    = "60m"
}
resource "joule_fine_schedule" "this" {
  appeal  = "168h"
  repeat  = "720h"
  day_cap = "50%"
  rules = {
    "host lost"    = { share = "5%", grace = 2, repeat = "150%", remedy = "1h" }
    "equivocation" = { share = "50%", grace = 0, repeat = "100%", remedy = "0s" }
  }
}
`

// ids are how each of them is imported.
var ids = map[string]string{
	"joule_customer.acme":      "acme",
	"joule_supplier.west":      "west-dc",
	"joule_host.dc1":           "dc-1",
	"joule_offer.dc1":          "dc-1",
	"joule_stake_policy.this":  "policy",
	"joule_rate_guard.this":    "policy",
	"joule_fine_schedule.this": "policy",
}

// accounts and hosts are what would be there twice.
func (s *server) count(t *testing.T) (accounts, hosts int) {
	t.Helper()
	a, err := s.api.ListAccounts(context.Background(), &joulev1.ListAccountsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	h, err := s.api.ListHosts(context.Background(), &joulev1.ListHostsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return len(a.Accounts), len(h.Hosts)
}

func (s *server) host(t *testing.T) *joulev1.Host {
	t.Helper()
	h, err := s.api.ListHosts(context.Background(), &joulev1.ListHostsRequest{})
	if err != nil || len(h.GetHosts()) != 1 {
		t.Fatalf("want one host, got %v, %v", h.GetHosts(), err)
	}
	return h.Hosts[0]
}

func TestProvider(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	// Stake is counted in JOULE: without a price of it, none is asked for.
	if _, err := s.api.SetRate(context.Background(), &joulev1.SetRateRequest{Key: "rate", NusdPerJoule: 1e9}); err != nil {
		t.Fatal(err)
	}
	w := newWorkspace(t, map[string]string{"provider.tf": s.provider("operator"), "main.tf": everything, "data.tf": `
data "joule_hosts" "west" {
  supplier   = joule_supplier.west.name
  depends_on = [joule_offer.dc1, joule_stake_policy.this]
}
data "joule_balance" "acme" {
  account = "customer/${joule_customer.acme.name}"
}
data "joule_price_estimate" "task" {
  milli_cores = 500
  memory_mib  = 512
  depends_on  = [joule_offer.dc1, joule_stake_policy.this]
}
output "told" {
  value = {
    host    = data.joule_hosts.west.hosts[0].name
    cpu     = data.joule_hosts.west.hosts[0].offer.cpu
    traffic = data.joule_hosts.west.hosts[0].offer.traffic
    balance = data.joule_balance.acme.usd
    refused = data.joule_hosts.west.hosts[0].refused
    price   = data.joule_price_estimate.task.usd_per_hour
  }
}
`})
	w.apply()
	var told map[string]any
	w.output("told", &told)
	// A host without its supplier's stake gets no leases, so there is no estimate.
	if told["host"] != "dc-1" || told["cpu"] != "0.09" || told["traffic"] != "0.02" || told["balance"] != "0.00" || told["refused"] == "" || told["price"] != nil {
		t.Errorf("the data sources tell %v", told)
	}
	p, err := s.api.GetPolicy(context.Background(), &joulev1.GetPolicyRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if p.Stake.BasePerHostNj != 100e9 || p.Stake.FactorPpm != 1_500_000 || p.Guard.WindowMs != 3_600_000 || len(p.Fines.Rules) != 2 {
		t.Errorf("the policies in force are %v", p)
	}

	// Without a stake that is asked for, the host gets leases, at its price.
	free := strings.NewReplacer(`"100.0"`, `"0"`, `"150.0%"`, `"0%"`, `traffic = "0.02"`, "").Replace(everything)
	w.write(filepath.Join(w.dir, "main.tf"), free)
	w.must("apply", "-no-color", "-auto-approve")
	w.output("told", &told)
	if told["traffic"] != "0.00" {
		t.Errorf("a price that was removed is %v, want 0.00", told["traffic"])
	}
	if told["price"] != "5.945" { // 0.90 + 0.09/2 + 10/2
		t.Errorf("the estimate is %v, want 5.945", told["price"])
	}

	// Other words for the same amounts are no change.
	w.write(filepath.Join(w.dir, "main.tf"), strings.NewReplacer(`"0.90"`, `"0.9"`, `"1_0"`, `"10.000"`, `"168h"`, `"168h0m"`, `"60m"`, `"1h"`).Replace(free))
	w.unchanged()

	// A price goes up and back again: the second change isn't taken for the first.
	for _, price := range []string{"0.95", "0.90", "0.95", "0.90"} {
		w.write(filepath.Join(w.dir, "main.tf"), strings.Replace(free, `"0.90"`, `"`+price+`"`, 1))
		w.must("apply", "-no-color", "-auto-approve")
		if got := s.host(t).Offer.BaseNusdPerHour; got != map[string]int64{"0.95": 95e7, "0.90": 90e7}[price] {
			t.Errorf("after the offer of %s the base price is %d nUSD", price, got)
		}
	}

	// What stays is said before anything happens.
	code, out := w.run("plan", "-no-color", "-destroy")
	if code != 0 || !strings.Contains(out, "never deletes a customer") || !strings.Contains(out, "retired permanently") {
		t.Errorf("the plan to destroy doesn't say what stays: %d %s", code, out)
	}
	w.must("destroy", "-no-color", "-auto-approve")
	if !s.host(t).Retired {
		t.Error("the destroyed host isn't retired")
	}
	w.must("import", "-no-color", "joule_supplier.west", "west-dc")
	code, out = w.run("apply", "-no-color", "-auto-approve")
	if code == 0 || !strings.Contains(out, "was retired permanently") {
		t.Errorf("a retired host came back: %d %s", code, out)
	}
}

func TestImport(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	files := map[string]string{"provider.tf": s.provider("operator"), "main.tf": everything}
	newWorkspace(t, files).apply()
	w := newWorkspace(t, files)
	w.must("init", "-no-color")
	for _, address := range slices.Sorted(maps.Keys(ids)) {
		w.must("import", "-no-color", address, ids[address])
	}
	w.unchanged()

	if code, out := w.run("import", "-no-color", "joule_supplier.west", "nobody"); code == 0 {
		t.Errorf("a supplier that isn't there was imported: %s", out)
	}
}

// The server makes something, and its answer is lost: the provider asks again.
func TestLostAnswer(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	to, err := url.Parse(s.url)
	if err != nil {
		t.Fatal(err)
	}
	h2c := new(http.Protocols)
	h2c.SetUnencryptedHTTP2(true)
	var lost atomic.Int32
	proxy := &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(to) },
		Transport: &http.Transport{Protocols: h2c},
		ModifyResponse: func(r *http.Response) error {
			if strings.HasSuffix(r.Request.URL.Path, "/EnrollHost") && lost.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
			return nil
		},
	}
	front := httptest.NewUnstartedServer(proxy)
	front.Config.Protocols = h2c
	front.Start()
	defer front.Close()

	w := newWorkspace(t, map[string]string{"provider.tf": strings.Replace(s.provider("operator"), s.url, front.URL, 1), "main.tf": everything})
	w.apply()
	if h := s.host(t); lost.Load() != 2 || h.Offer == nil {
		t.Errorf("the host was asked for %d times, and is %v", lost.Load(), h)
	}
}

// A refusal isn't remembered once its cause is gone.
func TestApplyAfterARefusal(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	w := newWorkspace(t, map[string]string{"provider.tf": s.provider("operator"), "main.tf": `
resource "joule_host" "dc1" {
  name       = "dc-1"
  supplier   = "west-dc"
  class      = "crowd"
  public_key = "` + key + `"
}
`})
	w.must("init", "-no-color")
	code, out := w.run("apply", "-no-color", "-auto-approve")
	if code != 1 || !strings.Contains(out, `supplier "west-dc" not found`) || !strings.Contains(out, `supplier = "west-dc"`) {
		t.Fatalf("exit code %d, want an error at supplier: %s", code, out)
	}
	if _, err := s.api.CreateSupplier(context.Background(), &joulev1.CreateSupplierRequest{Key: "by hand", Name: "west-dc"}); err != nil {
		t.Fatal(err)
	}
	w.apply()
}

func TestProviderRefusals(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	applied := newWorkspace(t, map[string]string{"provider.tf": s.provider("operator"), "main.tf": everything})
	applied.apply()
	for name, c := range map[string]struct{ token, text, command, want, at string }{
		"an amount":          {"operator", strings.Replace(everything, `"0.90"`, `"-1"`, 1), "plan", "must not be negative", `base = "-1"`},
		"too many decimals":  {"operator", strings.Replace(everything, `"0.90"`, `"0.0000000001"`, 1), "plan", "at most 9 decimals", "base ="},
		"a share":            {"operator", strings.Replace(everything, `"10%"`, `"10"`, 1), "plan", "must be a percentage", `deviation = "10"`},
		"a duration":         {"operator", strings.Replace(everything, `"720h"`, `"30d"`, 1), "plan", "Want a duration", `repeat = "30d"`},
		"a reason":           {"operator", strings.Replace(everything, `"host lost" `, `"late" `, 1), "plan", "must be one of", "rules"},
		"a public key":       {"operator", strings.Replace(everything, key, "abc", 1), "plan", "must be 32 bytes in hex or base64", "public_key ="},
		"another name":       {"operator", strings.Replace(everything, `"acme-prod"`, `"acme-test"`, 1), "plan", "The ledger can't change this", "namespace ="},
		"an unknown host":    {"operator", "resource \"joule_offer\" \"x\" {\n  host = \"nobody\"\n}\n", "apply", `host "nobody" not found`, `host = "nobody"`},
		"a taken name":       {"operator", "resource \"joule_customer\" \"x\" {\n  name = \"acme\"\n  namespace = \"other\"\n}\n", "apply", "If it is this one, import it", `name = "acme"`},
		"a supplier's token": {"supplier", "resource \"joule_supplier\" \"x\" {\n  name = \"more\"\n}\n", "apply", "The token doesn't allow this", "joule_supplier"},
		"no token":           {"missing", everything, "plan", "The token can't be read", "token_file ="},
	} {
		t.Run(name, func(t *testing.T) {
			accounts, hosts := s.count(t)
			w := newWorkspace(t, map[string]string{"provider.tf": s.provider(c.token), "main.tf": c.text})
			if c.text != "" && strings.Contains(c.text, "joule_fine_schedule") { // a change of what is there
				state, err := os.ReadFile(filepath.Join(applied.dir, "terraform.tfstate"))
				if err != nil {
					t.Fatal(err)
				}
				w.write(filepath.Join(w.dir, "terraform.tfstate"), string(state))
			}
			w.must("init", "-no-color")
			args := []string{c.command, "-no-color"}
			if c.command == "apply" {
				args = append(args, "-auto-approve")
			}
			code, out := w.run(args...)
			if code != 1 || !strings.Contains(out, c.want) || !strings.Contains(out, c.at) {
				t.Errorf("exit code %d, want 1, %q and %q: %s", code, c.want, c.at, out)
			}
			if a, h := s.count(t); a != accounts || h != hosts {
				t.Errorf("something was made: %d accounts and %d hosts, want %d and %d", a, h, accounts, hosts)
			}
		})
	}

	t.Run("an unreachable server", func(t *testing.T) {
		s.stop()
		code, out := applied.run("plan", "-no-color")
		if code != 1 || !strings.Contains(out, "No settlement server answers") {
			t.Errorf("exit code %d: %s", code, out)
		}
		s.start()
		applied.unchanged()
	})
}

// The state has no token in it.
func TestStateHasNoToken(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	w := newWorkspace(t, map[string]string{"provider.tf": s.provider("operator"), "main.tf": "resource \"joule_supplier\" \"x\" {\n  name = \"west-dc\"\n}\n"})
	w.apply()
	secret, err := os.ReadFile(filepath.Join(s.dir, "operator.token"))
	if err != nil {
		t.Fatal(err)
	}
	state, err := os.ReadFile(filepath.Join(w.dir, "terraform.tfstate"))
	if err != nil {
		t.Fatal(err)
	}
	if len(state) == 0 || strings.Contains(string(state), strings.TrimSpace(string(secret))) {
		t.Errorf("the state has the token, or nothing:\n%s", state)
	}
}
