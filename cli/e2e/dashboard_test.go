package e2e

import (
	"crypto/ed25519"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/tools/sampledata"
)

// tourJobs are a service that can only run on home-lab's two hosts, a job that fits nowhere, and
// a TCP service.
var tourJobs = []string{`
job "chat" {
  group "web" {
    count = 2
    constraint { distinct_hosts = true }
    constraint {
      attribute = "${attr.driver.joule.host}"
      regexp    = "desk"
    }
    task "serve" {
      driver = "joule"
      config {
        image      = "IMAGE"
        entrypoint = ["/bin/page"]
        budget     = "500.00"
        log_keep   = "1m"
        pool {
          active     = 1
          ready_http = "http://127.0.0.1:8080/"
        }
        service { port = 8080 }
      }
    }
  }
}`, `
job "train" {
  type = "batch"
  task "train" {
    driver = "joule"
    config { command = "/bin/true" }
    resources { memory = 8000000 }
  }
}`, `
job "cache" {
  group "redis" {
    constraint {
      attribute = "${attr.driver.joule.host}"
      regexp    = "rack"
    }
    task "serve" {
      driver = "joule"
      config {
        image      = "IMAGE"
        entrypoint = ["/bin/page"]
        pool { active = 1 }
        service {
          port     = 8080
          protocol = "tcp"
        }
      }
    }
  }
}`}

const tourBilling = `seller = ["Example Cloud Ltd", "1 Example Street", "Exampleton"]
tax {
  name     = "VAT"
  rate     = "20%"
  included = true
}
customer "acme" { address = ["Acme Ltd", "2 Sample Road", "Exampleton"] }
`

// tour is a browser on the dashboard of a cluster with five weeks of history.
type tour struct {
	*tab
	f    *fixture
	dead string // the host that lost its power
}

// A customer, a supplier and an operator visit each of their pages, by keyboard, while jobs run, a
// host dies and money moves.
func TestDashboardTour(t *testing.T) {
	needChromium(t)
	needAxe(t)
	t.Run("runs", tourOfRuns)
	t.Run("gpus", tourOfGPUs)
	f := clusterWithHistory(t)
	r := &tour{f: f, tab: newTab(startChromium(t, filepath.Join(f.dir, "s1.pem")), t, f.cluster.SettlementURL())}
	r.asCustomer()
	r.asSupplier()
	r.asOperator()
	r.whileTheServerIsAway()
}

// sampleHosts makes the keys of the sample history's hosts.
func sampleHosts(t *testing.T, f *fixture) (hosts []devcluster.HostSpec, keys []ed25519.PrivateKey) {
	for _, h := range sampledata.Hosts {
		dir := filepath.Join(f.dir, h.Name, "hostd")
		succeed(t, os.Mkdir(filepath.Dir(dir), 0o755))
		_, err := hostd.PublicKey(dir) // makes the key
		succeed(t, err)
		key, err := hostd.ReadKey(dir)
		succeed(t, err)
		keys = append(keys, key)
		hosts = append(hosts, devcluster.HostSpec{Name: h.Name, Supplier: h.Supplier, Class: "crowd", Enrolled: true})
	}
	return hosts, keys
}

func clusterWithHistory(t *testing.T) *fixture {
	f := ownFixture(t)
	hosts, keys := sampleHosts(t, f)
	cfg := devcluster.Config{Hosts: hosts, GatewayDomain: "run.example.com", GatewayTCP: true, ServerExtra: `add_money_url = "https://pay.example.com/?for={customer}"` + "\n"}
	succeed(t, sampledata.Write(t.Context(), filepath.Join(f.dir, "s1", "data"), "s1", keys))
	f.startCluster(t, cfg)
	_, err := f.cluster.NomadAPI.Namespaces().Register(&api.Namespace{Name: "acme"}, nil)
	succeed(t, err)
	return f
}

// joule runs a command as the cluster's first operator, and returns what it prints. An order that
// waits for approval is no failure.
func (r *tour) joule(args ...string) string {
	r.Helper()
	var complaint strings.Builder
	cmd := exec.CommandContext(r.Context(), r.f.programs.Joule, args...)
	cmd.Env, cmd.Stderr = r.f.cluster.Env(), &complaint
	out, err := cmd.Output()
	if err != nil && cmd.ProcessState.ExitCode() != 8 {
		r.Fatalf("joule %s: %v\n%s", args, err, &complaint)
	}
	return strings.TrimSpace(string(out))
}

func (r *tour) file(name, text string) string {
	path := filepath.Join(r.f.dir, name)
	succeed(r.T, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// signIn gives a new person access, and opens their one-time link.
func (r *tour) signIn(name string, flags ...string) {
	r.Helper()
	token := r.file(name+".token", r.joule(append([]string{"access", "create", name}, flags...)...))
	r.open(strings.TrimPrefix(r.joule("login", "--web", "--token-file", token), r.site))
	r.check("sign-in-link")
	r.press("button", kb.Enter)
}

// visit follows a link, waits until the page says something, and checks it.
func (r *tour) visit(link, name, pattern string) {
	r.Helper()
	r.press(link, kb.Enter)
	r.shows("main", pattern)
	r.check(name)
}

func linkTo(end string) string { return fmt.Sprintf(`a[href$=%q]`, end) }

// requestUntil asks a service for its page until the open job's facts match.
func (r *tour) requestUntil(host, pattern string) {
	r.Helper()
	user := &customer{T: r.T}
	r.awaitText("#facts", pattern, func(text string) bool {
		user.fetch(http.DefaultClient, "http://"+r.f.cluster.Gateway.Addr, host, "")
		return regexp.MustCompile("(?s)" + pattern).MatchString(text)
	})
}

func (r *tour) asCustomer() {
	r.signIn("acme-team", "--role", "customer", "--subject", "acme")
	r.shows("h1", `^\$[\d.]+ left. Nothing runs`)
	r.shows(linkTo("pay.example.com/?for=acme"), "Add money")

	// From here on, the open page follows by itself.
	image := r.f.pushFiles(r.T, "page:1", map[string]string{"page": testProgram(r.T, "page")})
	r.f.nomad(r.T, "job", "run", "-detach", r.file("job.hcl", strings.Replace(tourJobs[0], "IMAGE", image, 1)))
	r.f.nomad(r.T, "job", "run", "-detach", filepath.Join("..", "..", "jobs", "clock.nomad.hcl"))
	r.shows("#jobs", `run\.example\.com.*on standby`)
	r.shows("#jobs", `clock\s+runs`)
	r.changes(`#jobs tr:has(a[href$=clock]) [data-label=Today]`)
	r.shows("h1", "enough until")
	r.check("customer")
	r.visit("#jobs "+linkTo("=clock"), "customer-job-with-log", `Budget.*Log.*\d\d:\d\d:\d\d`)
	r.changes(".lead")
	r.visit(`#tasks a`, "customer-lease", `ms × [\d,]+ nUSD/h`)

	r.f.nomad(r.T, "job", "run", "-detach", r.file("job.hcl", tourJobs[1]))
	r.f.nomad(r.T, "job", "run", "-detach", r.file("job.hcl", strings.Replace(tourJobs[2], "IMAGE", image, 1)))
	r.visit(linkTo("/jobs"), "customer-jobs", `redis--cache--acme.*train\s+waits.*memory.*Budgets.*\$500\.00.*nightly`)
	r.visit(linkTo("=cache"), "customer-tcp-job", `redis--cache--acme\.run\.example\.com:\d+.*redis\.cache\.internal.*0 from outside`)
	r.press(linkTo("/jobs"), kb.Enter)
	r.press(linkTo("=chat"), kb.Enter)
	r.shows("#log", "listening on")
	r.dead = r.f.whole(r.T, "chat", "").Members[0].Host
	for _, h := range r.f.cluster.Hosts {
		if h.Name == r.dead {
			succeed(r.T, h.PowerOff())
		}
	}
	r.shows("#events", "from "+r.dead+" to desk-.: the host went offline")
	r.shows("#tasks", "silent")
	r.shows("#log", `started \(`+r.dead+`\)`)
	r.requestUntil("web--chat--acme.run.example.com", `Requests\s+\d+ in the last minute.*× 200; p50`)
	r.shows("#tasks", `cores\s+\d+ of \d+ MiB`)
	r.check("customer-job")

	r.manageApp()

	r.visit(linkTo("/report"), "customer-spend", "spent in the last 30 days")
	now := time.Now().UTC()
	r.joule("invoice", "acme", "--month", now.AddDate(0, 0, -now.Day()).Format("2006-01"), "--billing", r.file("billing.hcl", tourBilling), "--yes")
	r.visit(linkTo("/bills"), "customer-bills", "card-7733")
	r.joule("deposit", "acme", "200", "--ref", "card-8120")
	r.shows("#payments", `card-8120.*\$200\.00`)
	r.visit(`tr:last-child a[href*="/bills/"]`, "customer-bill", "won't change.*Recomputed")
	r.checkPrint("customer-bill")
	r.press(linkTo("/bills"), kb.Enter)
	r.visit("#invoices a", "customer-invoice", "Invoice 1.*Acme Ltd.*chat.*VAT")
	r.checkPrint("customer-invoice")

	r.visit(linkTo("/sessions"), "sessions", "Chrome on Linux")
	r.press("#everywhere", kb.Enter)
	r.shows("h1", "Sign in")
	r.check("sign-in")
}

// manageApp rolls an app back, scales it and stops it.
func (r *tour) manageApp() {
	image := r.f.pushImageOf(r.T, "shop:1", []string{"/bin/page"}, map[string]string{"page": testProgram(r.T, "page")})
	deploy := []string{"deploy", "--name", "shop", "--customer", "acme", "--network", "none", "--min", "1", "--max", "1", "--max-hourly", "none", "--only-suppliers", "west-dc"}
	r.joule(append(deploy, "--env", "COLOUR=crimson", image)...)
	r.joule(append(deploy, "--env", "FLAVOUR=vanilla")...)
	r.open("/customers/acme/job?name=shop")
	if page := r.shows("main", `shop answers.*Image.*shop:1@sha256.*COLOUR, FLAVOUR.*v2.*env FLAVOUR.*v1.*first release`); strings.Contains(page, "crimson") {
		r.Error("the page shows a variable's value")
	}
	r.check("customer-app")
	r.press("#rollback button", kb.Enter)
	r.shows("#releases", `v3.*env FLAVOUR removed\s+acme-team`)
	r.press("#scale [name=min]", kb.ArrowUp+kb.Enter)
	r.shows(".notice", "must be from 2 to 256")
	r.awaitConsole("400")
	r.press("#scale [name=max]", kb.ArrowUp+kb.Enter)
	r.shows("#releases", `v4.*max 2`)
	r.press("#stop input", " "+kb.Tab+kb.Enter)
	r.shows("h1", "shop (stopped|ended)")
}

func (r *tour) asSupplier() {
	r.press("[name=token]", r.joule("access", "create", "lab-admin", "--role", "supplier", "--subject", "home-lab")+kb.Enter)
	r.shows("h1", `^\$[\d.]+ earned today`)
	r.shows(".alerts", r.dead)
	r.check("supplier")
	r.visit(linkTo("/hosts"), "supplier-hosts", "silent")
	r.visit(linkTo(r.dead), "supplier-silent-host", "What to do.*joule doctor")
	r.press(linkTo("/hosts"), kb.Enter)
	r.visit("td a:not("+linkTo(r.dead)+")", "supplier-host", "1 other crowd host.*cheaper")
	r.press(linkTo("/report"), kb.Enter)
	r.visit(linkTo("by=job"), "supplier-earnings", regexp.QuoteMeta(sampledata.HostileJob))
	r.visit(linkTo("/stake"), "supplier-stake", "at stake.*host lost")
	r.visit(linkTo("/fines/1"), "supplier-fine", `Evidence.*entry \d+.*UTC`)
	r.press("[name=why]", "The power failed in the whole street."+kb.Tab+kb.Enter)
	r.shows("#facts", "appealed.*whole street")

	// What is typed outlasts the page's updates.
	r.press(linkTo("/payouts"), kb.Enter)
	inTab(r.tab, chromedp.Evaluate[bool](`document.forms.ask.amount.select(), true`))
	inTab(r.tab, chromedp.KeyEvent("1200"))
	r.changes(".lead")
	r.press("[name=to]", "wallet-of-home-lab"+kb.Enter)
	r.shows("#requests", `waits to be paid.*1,200.JOULE`)
	r.check("supplier-payouts")

	r.joule("access", "revoke", "lab-admin")
	r.shows("h1", "Sign in")
}

func (r *tour) asOperator() {
	r.signIn("night-shift", "--role", "operator")
	r.joule("policy", "approvals", "--operators", "2", "--above", "100")
	r.joule("deposit", "orbit", "2500", "--ref", "wire-4388")
	r.shows(".alerts "+`a[href^="/orders/"]`, "decide")
	r.check("operator")
	r.visit("nav "+linkTo("/orders"), "operator-approvals", "1 admin command waits.*appealed")
	r.visit("#waiting a", "operator-order", `customer/orbit.*\+\$2,500\.00`)
	r.press("[value=approve]", kb.Enter)
	r.shows("h1", "is done")
	r.visit(linkTo("/customers"), "operator-customers", `orbit.*\$2,\d\d\d\.\d\d`)
	r.visit(linkTo("/orbit"), "operator-customer", regexp.QuoteMeta(sampledata.HostileJob))
	r.open("/customers/orbit/job?name=" + url.QueryEscape(sampledata.HostileJob))
	r.shows("h1", regexp.QuoteMeta(sampledata.HostileJob))
	r.check("operator-job")
	r.visit(linkTo("/suppliers"), "operator-suppliers", "home-lab.*offline")
	r.visit(linkTo("/hosts"), "operator-hosts", "rack-1.*desk-2")
	r.visit(linkTo("/money"), "operator-money", "in fees.*Pending payouts")
	r.visit("#waiting a", "operator-payout", "wallet-of-home-lab")
	r.press("[name=ref]", "payout-0918"+kb.Enter)
	r.shows("dl", "paid.*payout-0918")
	r.open("/report?by=customer")
	r.check("operator-report")
	r.visit(linkTo("/capacity"), "operator-capacity", "be placed.*train")
	r.press(linkTo("/search"), kb.Enter)
	r.press("[name=q]", "wire-4388"+kb.Enter)
	r.shows(".hits", "orbit")
	r.check("operator-search")
	r.open("/customers/acme/job?name=chat")
	r.joule("customer", "suspend", "acme", "--why", "a test", "--yes")
	r.shows("#events", "was stopped on desk-. by an operator")
	r.open("/leases/999999")
	r.shows("h1", "Not found")
	r.awaitConsole("404")
	r.check("not-found")
	r.visit(linkTo("/servers"), "operator-servers", "the ledger balances.*leads")
}

// awaitConsole takes the message that Chromium logs for a page with an error status. It may come after the page.
func (r *tour) awaitConsole(status string) {
	r.Helper()
	eventually(r.T, nomadWait, "message of the console", func() error {
		if got := r.takeConsole(); len(got) != 1 || !strings.Contains(got[0], status) {
			return fmt.Errorf("it says %q", got)
		}
		return nil
	})
}

func (r *tour) whileTheServerIsAway() {
	kill(r.T, r.f.cluster.Server.Pid(), syscall.SIGKILL)
	<-r.f.cluster.Server.Done()
	r.shows("#freshness", `^last answer \d\d:\d\d:\d\d UTC$`)
	succeed(r.T, r.f.cluster.RestartServer(r.Context()))
	r.shows("#freshness", "^live$")
}
