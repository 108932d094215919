package e2e

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/settlement/client"
)

// customer types commands with the tokens of customer acme. Its app is BusyBox's web server.
type customer struct {
	*testing.T
	f                 *fixture
	env               []string
	image, token, dir string
}

// servePage is a command that serves $PAGE.
const servePage = `sh -c 'cd /tmp; printf %s "${PAGE}" >index.html; exec httpd -f -vv -p ${PORT}'`

func TestCustomersDay(t *testing.T) {
	besideOthers(t)
	f := ownCluster(t, devcluster.Config{Servers: 3, Hosts: devcluster.TwoHosts(), GatewayDomain: "localhost"})
	c := newCustomer(t, f)
	makePrivate(t, f, c.image)
	as := func(story func(*customer)) func(*testing.T) {
		return func(t *testing.T) { own := *c; own.T = t; story(&own) }
	}
	sideBySide(t, map[string]func(*testing.T){
		"bad versions": as(badVersions), "bad first versions": as(badFirstVersions), "secrets": as(keepsSecrets), "edits and room": as(editsAndRoom), "agent": as(agent)})
	t.Run("a host and a server die", as(outlivesItsHost))
}

func newCustomer(t *testing.T, f *fixture) *customer {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Skip("needs busybox-static")
	}
	c := &customer{T: t, f: f, env: f.cluster.Env(), dir: t.TempDir()}
	c.image = f.pushImageOf(t, "busybox:1", nil, map[string]string{"busybox": busybox, "sh": "busybox", "httpd": "busybox", "sleep": "busybox"})
	f.addRival(t)
	if f.shopkeeper == "" {
		token, err := c.command("access", "create", "shopkeeper", "--role", "customer", "--subject", "acme").Output()
		succeed(t, err)
		f.shopkeeper = strings.TrimSpace(string(token))
	}
	c.token = f.shopkeeper
	c.env = append(c.env, "JOULE_TOKEN_FILE="+c.write("token", c.token), "NOMAD_ADDR=", "NOMAD_TOKEN=", "JOULE_NETWORK=none", "JOULE_REGISTRY=registry.invalid/acme")
	return c
}

// addRival makes a second customer, unless an earlier test on the cluster has.
func (f *fixture) addRival(t *testing.T) {
	t.Helper()
	if !f.hasRival {
		succeed(t, f.customer(t.Context(), "rival", 1e9))
		f.hasRival = true
	}
}

// makePrivate copies an image to the repository "private", which then asks for a password.
func makePrivate(t *testing.T, f *fixture, image string) {
	from, err := name.ParseReference(image)
	succeed(t, err)
	img, err := remote.Image(from)
	succeed(t, err)
	succeed(t, remote.Write(from.Context().Repo("private").Tag("1"), img))
	open := f.registry.Config.Handler
	f.registry.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); strings.HasPrefix(r.URL.Path, "/v2/private/") && password != "pass:word" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		open.ServeHTTP(w, r)
	})
}

func (c *customer) write(name, text string) string {
	succeed(c.T, os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600))
	return filepath.Join(c.dir, name)
}

func (c *customer) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(c.Context(), c.f.programs.Joule, args...)
	cmd.Env = c.env
	return cmd
}

func outcomeIs(cmd *exec.Cmd, exit int, pattern string) (string, error) {
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != exit || !regexp.MustCompile("(?s)"+pattern).Match(out) {
		return "", fmt.Errorf("%q: want exit code %d and %q, got %d and\n%s", cmd.Args[1:], exit, pattern, got, out)
	}
	return string(out), nil
}

// types runs joule, and checks its exit code and output.
func (c *customer) types(exit int, pattern string, args ...string) string {
	c.Helper()
	out, err := outcomeIs(c.command(args...), exit, pattern)
	succeed(c.T, err)
	return out
}

func (c *customer) soonSees(pattern string, args ...string) (out string) {
	c.Helper()
	eventually(c.T, time.Minute, "output", func() (err error) { out, err = outcomeIs(c.command(args...), 0, pattern); return err })
	return out
}

func (c *customer) deploy(name string, flags ...string) {
	c.Helper()
	c.types(0, name+" answers at http://"+name+".acme.localhost", append([]string{"deploy", c.image, "--name", name, "--memory", "32", "--command", servePage}, flags...)...)
}

func (c *customer) setSecret(value string, args ...string) {
	c.Helper()
	cmd := c.command(append([]string{"secret", "set"}, args...)...)
	cmd.Stdin = strings.NewReader(value)
	_, err := outcomeIs(cmd, 0, "Whoever owns a host can read")
	succeed(c.T, err)
}

func (c *customer) fetch(by *http.Client, url, host, token string) string {
	req, _ := http.NewRequestWithContext(c.Context(), http.MethodGet, url, nil)
	if req.Host = host; token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := by.Do(req)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = resp.Body.Close() }()
	body, _ := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.StatusCode, " ", string(body))
}

func (c *customer) visit(app, path string) string {
	return c.fetch(http.DefaultClient, "http://"+c.f.cluster.Gateway.Addr+path, app+"--acme.localhost", "")
}

func (c *customer) serves(app, want string) {
	c.Helper()
	if got := c.visit(app, "/"); got != "200 "+want {
		c.Errorf("%s answers %q, want %q", app, got, want)
	}
}

// Users see only the good version, and neither failed deploys nor scaling move the rollback's target.
func badVersions(c *customer) {
	const odd = "$${a} ${NOMAD_JOB_NAME} %{if} \"\\n\n€"
	c.deploy("shop", "--env", "PAGE="+odd, "--max", "1")
	c.serves("shop", odd)
	c.types(3, "no previous version", "rollback", "shop")
	c.types(2, "write --name shop", "deploy", "shop", "--dry-run")
	c.types(0, `no variable "PAEG".*no service runs as db.postgers.internal`, "deploy", "--name", "shop", "--unset", "PAEG", "--reach", "db.postgers.internal", "--dry-run")
	c.types(0, `→ "two"`, "deploy", "--name", "shop", "--env", "PAGE=two")
	done, left := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(left)
		for !c.Failed() {
			select {
			case <-time.After(50 * time.Millisecond):
				c.serves("shop", "two")
			case <-done:
				return
			}
		}
	}()
	c.Cleanup(func() { <-left })
	c.types(1, `! no database.*exit code 3; the previous version keeps running`, "deploy", "--name", "shop", "--command", `sh -c 'printf "no database" >&2; exit 3'`)
	c.types(1, `/ready didn't return 200 on port 8080 within 5s.*keeps running`, "deploy", "--name", "shop", "--env", "PAGE=three", "--health", "/ready", "--start-limit", "5s")
	c.types(0, "2 tasks on 2 suppliers, 1 on standby, at most 0.36 USD", "scale", "shop", "--min", "2")
	close(done)
	c.types(0, "2 tasks", "rollback", "shop")
	c.serves("shop", odd)
}

func badFirstVersions(c *customer) {
	c.types(3, "its registry has no", "deploy", c.image+"0")
	c.types(7, "2 hosts without such a GPU", "deploy", c.image, "--gpu", "H100")
	c.types(7, "2 hosts more expensive than --max-price", "deploy", c.image, "--max-price", "base=0.1")
	c.types(1, "nonesuch.*costs nothing more", "deploy", c.image, "--command", "nonesuch")
	c.types(1, "returns 500.*costs nothing more", "deploy", c.image, "--command",
		`sh -c 'mkdir /tmp/cgi-bin; cd /tmp; printf "#!/bin/sh\necho Status: 500 Oops; echo" >cgi-bin/index.cgi; chmod +x cgi-bin/*; exec httpd -f -p 8080'`)
	c.types(3, `no app "busybox"`, "stop", "busybox")
	c.types(3, "nonesuch", "logs", "nonesuch")
	c.types(4, "not yours", "logs", "shop", "--customer", "rival")
}

func keepsSecrets(c *customer) {
	c.types(3, "the secret for PAGE doesn't exist", "deploy", c.image, "--name", "safe", "--secret", "PAGE=word")
	c.setSecret("\ufeffsesame\r\n", "word", "--only-suppliers", "west-dc")
	c.deploy("safe", "--secret", "PAGE=word", "--max", "1")
	c.serves("safe", "sesame")
	c.setSecret("barley", "word")
	c.types(0, "word +west-dc", "secret", "list")
	c.types(0, "secrets' version", "deploy", "--name", "safe")
	c.setSecret("user:pass:word", "login")
	c.types(0, "couldn't get the digest from the registry.*image as of.*shop.example.com. CNAME safe.acme.localhost.*safe answers",
		"deploy", strings.Replace(c.image, "busybox", "private", 1), "--name", "safe", "--auth-secret", "login", "--domain", "Shop.example.com")
	c.serves("safe", "barley")
	c.types(2, "no supplier is left", "deploy", "--name", "safe", "--only-suppliers", "home-lab")
	for avoided, other := range map[string]string{"west-dc": "home-lab", "home-lab": "west-dc"} {
		c.types(0, "", "run", "--detach", "--name", "not-"+avoided, "--memory", "32", "--not-suppliers", avoided, c.image, "sh", "-c", "echo placed")
		c.soonSees("placed", "logs", "not-"+avoided)
		if got := c.f.hostOfRun(c.T, "not-"+avoided).Supplier; got != other {
			c.Errorf("a run with --not-suppliers %s went to %s", avoided, got)
		}
	}

	c.deploy("mirror", "--max", "1", "--reach", "safe.safe.internal", "--command", `sh -c 'cd /tmp; busybox wget -q http://safe.safe.internal/index.html; exec httpd -f -p 8080'`)
	c.serves("mirror", "barley")
	c.types(0, "stopped", "stop", "mirror")

	// The servers refuse another supplier, whatever the job says.
	hcl := strings.NewReplacer(`"west-dc"`, `"home-lab"`, `"safe"`, `"elsewhere"`).Replace(c.types(0, "", "deploy", "--name", "safe", "--print"))
	c.f.nomad(c.T, "job", "run", "-detach", c.write("elsewhere.hcl", hcl))
	c.soonSees(`is not for the hosts of supplier "home-lab"`, "apps", "elsewhere")
	c.types(0, "stopped", "stop", "elsewhere")

	found, _ := exec.Command("grep", "-rlaD", "skip", "--exclude-dir=rootfs", "--exclude-dir=plugins", "--exclude=index.html", "-e", "barley", "-e", "YmFybGV5", c.f.dir).Output()
	if files := strings.Fields(string(found)); len(files) == 0 || slices.ContainsFunc(files, func(f string) bool {
		return !strings.Contains(f, "/dc-1/hostd/tasks/") || strings.HasSuffix(f, "task.json")
	}) {
		c.Errorf("the value is in %q, want it in the container's configuration alone", files)
	}
	c.types(0, "stopped", "stop", "safe")
}

func editsAndRoom(c *customer) {
	// Each host has 16,000 MHz, so there is no room for a third task.
	hcl := c.types(0, "", "deploy", c.image, "--name", "big", "--cpu", "8500", "--command", servePage, "--env", "PAGE=printed", "--print")
	file := c.write("big.hcl", strings.NewReplacer(`"2s"`, `"7s"`, "printed", "edited").Replace(hcl))
	c.types(0, "fits on 2 hosts.*cheapest +0.36 USD an hour, 262.80 a month", "estimate", c.write("windows.hcl", "\ufeff"+strings.ReplaceAll(hcl, "\n", "\r\n")))
	c.f.nomad(c.T, "job", "run", file)
	c.soonSees("room for 0 of 2.*2 hosts without so much free CPU", "estimate", file)
	c.types(5, "edited by hand: RestartPolicy.Delay", "deploy", "--name", "big", "--env", "A=b")
	c.types(0, "an old task stops before.*big answers", "deploy", "--name", "big", "--env", "A=b", "--yes")
	c.serves("big", "edited")
	c.types(0, "keeps its settings.*answers", "deploy", "--name", "big")
	c.types(0, "stopped", "stop", "big")
	c.types(5, "big is stopped", "scale", "big", "--min", "0")
	c.types(0, "8500 MHz → 250 MHz.*big answers", "deploy", "--name", "big", "--cpu", "")
	c.types(0, "stopped", "stop", "big")
}

func outlivesItsHost(c *customer) {
	c.types(0, "no database", "logs", "shop", "--since", "2d")
	follow := c.command("logs", "shop", "-f", "--output", "json")
	follow.Stderr = c.Output()
	out, err := follow.StdoutPipe()
	succeed(c.T, cmp.Or(err, follow.Start()))
	defer func() { _ = follow.Process.Kill(); _ = follow.Wait() }()
	defer time.AfterFunc(2*time.Minute, func() { _ = follow.Process.Kill() }).Stop()
	lines := bufio.NewScanner(out)
	hostThatLogs := func(path string) string {
		c.visit("shop", path)
		for lines.Scan() {
			var line struct{ Host, Text string }
			if succeed(c.T, json.Unmarshal(lines.Bytes(), &line)); strings.HasSuffix(line.Text, path) {
				return line.Host
			}
		}
		c.Fatalf("the log has no request of %s", path)
		return ""
	}
	first := hostThatLogs("/before")
	c.soonSees(`1 × 404.*p99 ≤ .* runs +0\.\d\d +\d+ of 32 MiB`, "top", "shop")
	for _, s := range c.f.cluster.Servers {
		c.soonSees("/before", "logs", "shop", "--addr", s.URL)
	}
	succeed(c.T, c.f.cluster.Hosts[slices.IndexFunc(c.f.cluster.Hosts, func(h *devcluster.Host) bool { return h.Name == first })].PowerOff())
	if second := hostThatLogs("/after"); second == first {
		c.Errorf("%s answers without power", first)
	}
	c.soonSees("failover .* moved from "+first, "top", "shop")
	c.scrapes()
	succeed(c.T, c.f.cluster.Servers[0].Kill())
	hostThatLogs("/later")
	if all := c.soonSees("no database.*/before.*/after.*/later", "logs", "shop", "--tail", "all"); strings.Count(all, "/before") != 1 {
		c.Errorf("a line is there twice:\n%s", all)
	}
}

// scrapes does what the customer's Prometheus does.
func (c *customer) scrapes() {
	url := c.f.cluster.SettlementURL()
	by, err := client.HTTPClient(url, c.f.cluster.CAFile())
	succeed(c.T, err)
	url += "/metrics/jobs"
	if anybody, rival := c.fetch(by, url+"?customer=acme", "", ""), c.fetch(by, url+"?customer=rival", "", c.token); anybody[:3] != "401" || rival[:3] != "403" {
		c.Errorf("without a token: %s; another customer's: %s", anybody, rival)
	}
	text := c.fetch(by, url, "", c.token)
	for _, want := range []string{`requests_total{app="shop",code="404"`, `latency_seconds_bucket{app="shop"`, `task_memory_bytes{app="shop"`, `last_failover_timestamp_seconds{app="shop"} 1.`} {
		if !strings.Contains(text, "joule_app_"+want) {
			c.Errorf("no %s in\n%s", want, text)
		}
	}
	if promtool := "../../build/bin/promtool"; exists(promtool) {
		check := exec.Command(promtool, "check", "metrics")
		check.Stdin = strings.NewReader(text[len("200 "):])
		_, err := outcomeIs(check, 0, "^$")
		succeed(c.T, err)
	}
}
