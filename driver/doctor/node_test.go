package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
)

// withNomadUnit examines a machine on which systemd runs Nomad with this configuration.
func withNomadUnit(t *testing.T, config string) *examination {
	root := t.TempDir()
	for _, name := range []string{"run/systemd/system/x", "etc/systemd/system/nomad.service", "etc/nomad.d/nomad.hcl"} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(config), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	e := &examination{area: "nomad", report: &Report{}, have: true}
	e.sys, e.opt = machine(t, root, "")
	e.cfg.Host = "h1"
	return e
}

func TestNodesThatEarnNothing(t *testing.T) {
	const joule = `"Drivers":{"joule":{"Detected":true,"Healthy":true}}`
	for _, tt := range []struct {
		status     int
		node, want string
	}{
		{404, "node not found", "fail nomad / node: Nomad doesn't know this node\n    restart the Nomad client"},
		{500, "No cluster leader", "Error: No cluster leader"},
		{403, "", "fail nomad / other drivers"},
		{200, `{"Status":"down",` + joule + `}`, "fail nomad / node: Nomad has this node as down"},
		{200, `{"Status":"ready","DrainStrategy":{"Deadline":1},` + joule + `}`, "fail nomad / node: it is being drained"},
		{200, `{"Status":"ready","SchedulingEligibility":"ineligible",` + joule + `}`, "joule host drain h1 --cancel"},
		{200, `{"Attributes":{"driver.joule.host":"h2"},` + joule + `}`, "fail nomad / driver: the agent's driver is that of host h2"},
		{200, `{"Drivers":{"exec":{"Healthy":true},"docker":{"Healthy":true},"java":{}}}`, "with: docker, exec\n"},
		{200, `{"NodeResources":{"Devices":[{"Instances":[{"ID":"GPU-bad","Healthy":true}]}]}}`, "warn nomad / GPU-bad: Nomad hands it out"},
		{200, `{}`, "warn nomad / GPU-good: Nomad doesn't hand it out"},
	} {
		agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/agent/self" {
				_, _ = fmt.Fprint(w, `{"config":{"PluginDir":"/p","Client":{"Enabled":true}}}`)
				return
			}
			http.Error(w, tt.node, tt.status)
		}))
		e := withNomadUnit(t, `# "driver.allowlist" = "joule"`)
		e.opt.NomadAddr = agent.URL
		e.running = &hostapi.HostInfo{GPU: &hostapi.GPUInfo{Devices: []hostapi.GPUDevice{{UUID: "GPU-good"}, {UUID: "GPU-bad", Withheld: "faulty"}}}}
		checkNomad(t.Context(), e)
		agent.Close()
		if got := render(e.report, "/nowhere"); !strings.Contains(got, tt.want) || strings.Contains(got, "Nomad places tasks") || (e.report.Unknown != "") != (tt.status == 403) {
			t.Errorf("%d %s: got unknown %q and\n%swant %q", tt.status, tt.node, e.report.Unknown, got, tt.want)
		}
	}
}

func TestPackageAllowsJouleAlone(t *testing.T) {
	config, err := os.ReadFile("../../tools/nfpm/files/nomad.hcl")
	e := withNomadUnit(t, string(config))
	if e.checkWithoutToken(); err != nil || len(e.report.Findings) > 0 {
		t.Errorf("got %v, %v", e.report.Findings, err)
	}
}

func TestNomadClientThatFails(t *testing.T) {
	const log = "==> Failed to parse HTTP advertise address\nnomad.service: Failed with result 'exit-code'.\n==> Loaded configuration from /etc/nomad.d\n"
	for state, want := range map[string]string{
		"failed/failed":           "has failed; its last error: Failed to parse HTTP advertise address\n",
		"activating/auto-restart": "has failed",
		"active/running":          "still starting",
		"inactive/dead":           "systemctl enable --now nomad",
	} {
		e := withNomadUnit(t, "")
		e.sys.Unit = func(context.Context, string) Unit { return Unit{state, log} }
		e.failNoAgent(t.Context(), errors.New("refused"))
		if got := render(e.report, "/nowhere"); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", state, got, want)
		}
	}
}
