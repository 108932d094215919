package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/joulecloud/joule/cli/devcluster"
)

// quotaOfOneTask makes all but one of a customer's runs wait.
const quotaOfOneTask = `tenants {
  quota "*" {
    tasks     = 1
    runs_wait = true
  }
}
`

// In tourOfRuns, a customer follows a sweep, stops runs and retries one, and the operator sees who waits.
func tourOfRuns(t *testing.T) {
	f := ownFixture(t)
	var err error
	f.volumes, err = devcluster.ServeVolumes(f.dir)
	succeed(t, err)
	f.startCluster(t, devcluster.Config{Hosts: withBasePrice(devcluster.TwoHosts()), Reachable: []string{f.volumes.Addr}, ServerExtra: f.volumes.Block + quotaOfOneTask})
	succeed(t, f.cluster.Seed(t.Context()))
	c, image := newCustomer(t, f), shellImage(t, f)
	run := func(script string, flags ...string) {
		args := append([]string{"run", "--detach", "--cpu", "100", "--memory", "64", "--log-buffer", "10"}, flags...)
		c.types(0, "", append(args, image, "sh", "-c", script)...)
	}
	succeed(t, os.Mkdir(filepath.Join(c.dir, "data"), 0o755))
	c.write("data/set", strings.Repeat("row\n", 1000))
	c.types(0, "", "volume", "put", "dataset", filepath.Join(c.dir, "data"))
	run(`echo "<b>try $NOMAD_META_joule_retries</b>"; echo 1 >/out/model; exit 3`, "--label", "lr", "--name", "crash", "--out", filepath.Join(c.dir, "out"))
	c.types(3, "", "wait", "lr/run-crash")
	run("echo training; sleep 600", "--name", "long")
	run("sleep 600", "--label", "lr", "--name", "next")
	run("sleep 600", "--label", "lr", "--name", "last")

	r := &tour{f: f, tab: newTab(startChromium(t, filepath.Join(f.dir, "s1.pem")), t, f.cluster.SettlementURL())}
	r.signIn("night-shift", "--role", "operator")
	r.visit(linkTo("/capacity"), "operator-capacity-runs", `^2 runs wait for their turn.\s+Use by customer.*acme\s+1\s+0`)
	r.signIn("ada", "--role", "customer", "--subject", "acme")
	r.visit("nav "+linkTo("/runs"), "customer-runs", `lr\s+sweep\s+1 of 3 runs ended.*2 waiting 1 failed.*long.*running`)
	r.visit(`#runs a[href*="name=lr"]`, "customer-sweep", `run-last.*run-next.*run-crash`)
	r.visit(`a[href*="run-last"]`, "customer-waiting-run", `Number 2 of your runs that wait for your quota.*Place in the queue\s+2.*shopkeeper`)
	r.press("#stop input", " "+kb.Tab+kb.Enter)
	r.shows("h1", "stopped")

	r.press("nav "+linkTo("/runs"), kb.Enter)
	r.press(linkTo("state=running"), kb.Enter)
	r.visit("#runs a", "customer-run", `long running.*sh -c "echo training; sleep 600".*Log.*training`)
	// The confirmation outlasts the page's updates.
	inTab(r.tab, chromedp.Evaluate[bool](`document.querySelector("#stop input").click(), true`))
	r.changes("#attempts")
	r.press("#stop button", kb.Enter)
	r.shows("main", "long stopped.*Retry")
	c.types(0, "", "stop", "lr")

	r.open("/customers/acme/runs?name=lr&state=failed")
	r.visit("#runs a", "customer-failed-run", `Exit code 3.*Results.*all saved.*joule volume get run\..*<b>try </b>`)
	r.press("#retry button", kb.Enter)
	r.shows("main", `failed.*Last retried by\s+ada.*<b>try 1</b>`)
	r.visit("#results a", "customer-volumes", `2 volumes.*dataset.*4.0.kB`)

	// A retry passes admission like any other job.
	r.joule("customer", "suspend", "acme", "--why", "a test", "--yes")
	r.open("/customers/acme/runs?name=lr/run-crash")
	r.press("#retry button", kb.Enter)
	r.shows(".notice", "suspended")
}
