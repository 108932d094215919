package e2e

import (
	"fmt"
	"os"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
)

// marketTest is a customer in a market of three hosts.
type marketTest struct {
	*stranger
	image string
}

// It runs alone, since a host must answer its challenges in time.
func TestMarket(t *testing.T) {
	small := "sell {\n  memory = \"1100MiB\"\n}\n" // keeps the memory challenge short
	f := ownCluster(t, devcluster.Config{Measure: true, GatewayDomain: "localhost", Hosts: []devcluster.HostSpec{
		{Name: "cheap", Supplier: "home", Class: "crowd", HostdExtra: small},
		{Name: "fair", Supplier: "lab", Class: "crowd", HostdExtra: small},
		{Name: "dear", Supplier: "west", Class: "crowd", HostdExtra: small},
	}})
	m := &marketTest{stranger: invite(t, f, "shopper", "20"), image: f.pushFiles(t, "app:1", map[string]string{"escape": testProgram(t, "app")})}
	m.hostsAreMeasured()
	// The hosts share this machine, so their measured speeds differ by chance. Prices must outweigh that.
	f.operator(t, "offer", "set", "cheap", "--base", "0.001", "--standby", "50%")
	f.operator(t, "offer", "set", "fair", "--base", "0.10", "--standby", "50%")
	f.operator(t, "offer", "set", "dear", "--base", "10", "--standby", "50%")
	m.types(0, `none +crowd +3 .*The best hosts with room`, "joule market")
	m.operatorSees(`dear: rank 3 of 3 .*Prices \d+ % lower would rank it first`, "market", "--supplier", "west")
	m.types(4, "only .west. and the operators", "joule market --supplier west")

	m.types(1, `capped at 0\.2.*runs on cheap`, m.runCommand())
	m.types(1, `can't start on cheap.*can't start on fair.*error: run-\w+ can't start: .*no such file`, "joule run --max-wait 1m --memory 32 "+f.pushFiles(t, "broken:1", map[string]string{"app": testProgram(t, "app")}))
	m.cheapMemberServes()
	m.raisedPriceIsRefused()
	m.failingHostIsQuarantined()
}

func (m *marketTest) runCommand() string {
	return "joule run --max-wait 1m --memory 32 --env VERSION=dies " + m.image
}

// operatorSees waits until an operator's command prints a match of a pattern.
func (m *marketTest) operatorSees(pattern string, args ...string) {
	m.Helper()
	eventually(m.T, time.Minute, pattern, func() error {
		if out := m.f.operator(m.T, args...); !regexp.MustCompile("(?s)" + pattern).MatchString(out) {
			return fmt.Errorf("joule %q printed:\n%s", args, out)
		}
		return nil
	})
}

func (m *marketTest) hostsAreMeasured() {
	eventually(m.T, 3*time.Minute, "measured hosts", func() error {
		nodes, _, err := m.f.cluster.NomadAPI.Nodes().List(nil)
		succeed(m.T, err)
		for _, node := range nodes {
			if attributes := node.Drivers["joule"].Attributes; attributes["driver.joule.isolation.cpu_hard_limit"] != "false" || attributes["driver.joule.measured.memory_mib"] == "" {
				return fmt.Errorf("%s has the attributes %v", node.Name, attributes)
			}
		}
		_, err = outcomeIs(m.shell("joule market --output json"), 0, `"measured_hosts": ?3`)
		return err
	})
}

func (m *marketTest) cheapMemberServes() {
	m.types(0, "", "joule deploy --name shop --port 8080 --memory 32 "+m.image)
	m.operatorSees(`L\d+ +active [^\n]* cheap `, "pool", "status", "shop", "--customer", m.name)
	m.operatorSees(`L\d+ +standing by [^\n]* fair `, "pool", "status", "shop", "--customer", m.name)
}

// raisedPriceIsRefused has a supplier raise its price and restart its task.
func (m *marketTest) raisedPriceIsRefused() {
	m.f.operator(m.T, "offer", "set", "fair", "--base", "900", "--standby", "100%")
	m.f.operator(m.T, "offer", "set", "cheap", "--base", "900") // or the replacement would go there
	m.nomad(0, "", `alloc signal -s SIGKILL "$(nomad job allocs -t '{{range .}}{{if eq .NodeName "fair"}}{{.ID}}{{end}}{{end}}' shop)"`)
	eventually(m.T, time.Minute, "word of the price cap", func() error {
		_, err := outcomeIs(m.shell("joule status || true"), 0, "price cap")
		return err
	})
	if bill := m.types(0, `\+ standby +\d+`, "joule bill"); regexp.MustCompile(`base 900`).MatchString(bill) {
		m.Errorf("a lease has opened at the raised price:\n%s", bill)
	}
	m.types(0, "", "joule stop shop")
	m.f.operator(m.T, "offer", "set", "cheap", "--base", "0.001")
	m.f.operator(m.T, "offer", "set", "fair", "--base", "0.10")
}

// failingHostIsQuarantined lets the cheapest host refuse the image, for several customers.
func (m *marketTest) failingHostIsQuarantined() {
	host := m.f.cluster.Hosts[0]
	config, err := os.ReadFile(host.ConfigFile())
	succeed(m.T, err)
	config = regexp.MustCompile(`registries = .*`).ReplaceAll(config, []byte(`registries = ["registry.example"]`))
	succeed(m.T, os.WriteFile(host.ConfigFile(), config, 0o600))
	old := hostdPid(m.T, host)
	succeed(m.T, syscall.Kill(old, syscall.SIGTERM))
	eventually(m.T, time.Minute, "a new hostd", func() error {
		info, err := host.Hostd().Host(m.Context())
		if err == nil && info.Pid == old {
			return fmt.Errorf("hostd %d still runs", old)
		}
		return err
	})
	succeed(m.T, m.f.cluster.WaitHost(m.Context(), host))

	const retried = `can't start on cheap, trying another host.*runs on fair`
	m.types(1, retried, m.runCommand())
	m.operatorSees(`cheap ranks lower: a task couldn't start there`, "status")
	m.types(1, `^[^\n]*\n[^\n]*runs on fair`, m.runCommand()) // this customer is spared from now on
	for _, name := range []string{"second", "third"} {
		invite(m.T, m.f, name, "5").types(1, retried, m.runCommand())
	}
	m.operatorSees(`quarantined, because it kept failing.*registry`, "market", "--supplier", "home")
}
