package e2e

import (
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/internal/testkit"
	nomadview "github.com/joulecloud/joule/settlement/nomad"
)

// brokenMarket has three hosts with room for one run each. The cheapest has parts that a test can break.
type brokenMarket struct {
	*fixture
	shaky     *devcluster.Host
	busybox   string
	unreached string // the address of the registry for all hosts but that one
}

// Each sweep already waits in Nomad when the host breaks, so the host gets the next run as soon as it has failed one.
// The test runs alone, since its hosts need CNI.
func TestSweepsOutliveABrokenHost(t *testing.T) {
	m := startBrokenMarket(t)
	disk, cache := m.shaky.DataDir(), filepath.Join(m.shaky.DataDir(), "images")
	for _, way := range []struct {
		name, breaks, repairs, status string
	}{
		{"registry", "true", "true", `shaky ranks lower: .*connection refused`},
		{"cache", "find " + cache + " -type d -exec chattr +i {} +", "find " + cache + " -type d -exec chattr -i {} +", `shaky fails to start tasks: [^\n]*not permitted`},
		{"disk", "mount -o remount,size=$(df --output=used " + disk + " | tail -1 | tr -d ' ')k " + disk, "mount -o remount,size=1g " + disk, `shaky fails to start tasks: [^\n]*no space left`},
		{"network", "touch no-network", "rm no-network", `shaky fails to start tasks: [^\n]*network`},
		{"runc", "touch no-runc", "rm no-runc", `shaky is quarantined: `},
	} {
		passed := t.Run(way.name, func(t *testing.T) {
			s := invite(t, m.fixture, way.name, "100")
			flags, image := "--max-hourly none --cpu 9000 --memory 32 ", m.push(t, way.name)
			s.types(0, "", "for i in 1 2 3; do joule run --detach --label blocker "+flags+m.push(t, "blocker")+" -c 'exec sleep 600'; done")
			m.await(t, s, "running", 3)
			switch way.name {
			case "registry":
				image = strings.Replace(image, m.registry.Listener.Addr().String(), m.unreached, 1)
			case "network":
				flags += "--network bridge "
			case "runc": // last, because the quarantine takes a minute
				succeed(t, m.customer(t.Context(), nomadview.TestCustomer, 1e9))
			}

			var attached sync.WaitGroup
			defer attached.Wait()
			for range 3 {
				attached.Go(func() {
					if _, err := outcomeIs(s.shell("joule run --max-wait 3m "+flags+image+" -c true"), 0, ""); err != nil {
						t.Error(err)
					}
				})
			}
			s.types(0, "", "for i in $(seq 27); do joule run --detach --label sweep "+flags+image+" -c true; done")
			m.await(t, s, "waiting", 30)
			m.sh(t, way.breaks)
			defer m.sh(t, way.repairs)
			began := time.Now()
			s.types(0, "", "joule stop blocker")
			s.types(0, "", "timeout 180 joule wait sweep")
			attached.Wait()

			starts := m.startsOnShaky(t, s, began)
			t.Logf("30 runs took %v, and the broken host got %d starts", time.Since(began).Round(time.Second), starts)
			if starts < 1 || starts > 3 {
				t.Errorf("the broken host got %d starts, want 1 to 3", starts)
			}
			(&marketTest{stranger: s}).operatorSees(way.status, "status")
		})
		if !passed {
			return
		}
	}
}

func startBrokenMarket(t *testing.T) *brokenMarket {
	m := &brokenMarket{fixture: ownFixture(t)}
	var err error
	m.busybox, err = exec.LookPath("busybox")
	if err != nil {
		t.Skip("needs busybox-static")
	}
	network := newNetwork()
	if network.missing != "" {
		t.Skip(network.missing)
	}
	second := httptest.NewServer(m.registry.Config.Handler)
	t.Cleanup(second.Close)
	m.unreached = second.Listener.Addr().String()

	plugins := filepath.Join(m.dir, "cni")
	for _, plugin := range []string{"bridge", "firewall", "host-local", "loopback", "portmap"} {
		m.breakable(t, filepath.Join(plugins, plugin), filepath.Join(network.plugins, plugin), "no-network", "$CNI_COMMAND", "ADD")
	}
	hosts := withBasePrice([]devcluster.HostSpec{
		{Name: "shaky", Supplier: "home", Class: "crowd", OwnNetwork: true, ClientExtra: fmt.Sprintf("  cni_path = %q\n", plugins)},
		{Name: "good-1", Supplier: "lab", Class: "crowd", ClientExtra: network.client()},
		{Name: "good-2", Supplier: "west", Class: "crowd", ClientExtra: network.client()},
	})
	hosts[0].Offer.BaseNusdPerHour /= 2
	disk := filepath.Join(m.dir, "shaky", "hostd")
	succeed(t, os.MkdirAll(disk, 0o700))
	succeed(t, syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=1g,mode=700"))
	m.cluster, err = devcluster.StartServers(t.Context(), m.recommended(devcluster.Config{
		Hosts: hosts, Registries: []string{m.unreached}, Reachable: []string{m.registry.Listener.Addr().String()}}))
	succeed(t, err)
	m.shaky = m.cluster.Hosts[0]

	runc := filepath.Join(m.dir, "runc")
	m.breakable(t, runc, m.programs.Runtime, "no-runc", "$*", `*\ create\ *`)
	config := testkit.Must(os.ReadFile(m.shaky.ConfigFile()))
	config = regexp.MustCompile(`runtimes .*`).ReplaceAll(config, fmt.Appendf(nil, "runtimes = [%q]", runc))
	config = regexp.MustCompile(`images \{`).ReplaceAll(config, fmt.Appendf(nil, "images {\n  local_dirs = [%q]", filepath.Dir(nomadview.TestImage)))
	succeed(t, os.WriteFile(m.shaky.ConfigFile(), config, 0o600))
	testImage := testkit.Must(name.ParseReference(m.push(t, "test")))
	succeed(t, os.MkdirAll(filepath.Dir(nomadview.TestImage), 0o755))
	t.Cleanup(func() { succeed(t, os.Remove(nomadview.TestImage)) })
	succeed(t, tarball.WriteToFile(nomadview.TestImage, testImage, testkit.Must(remote.Image(testImage))))
	succeed(t, m.cluster.StartHosts(t.Context()))
	succeed(t, m.cluster.Seed(t.Context()))
	return m
}

// breakable writes a script that runs a program. While a file is in the cluster's directory, the calls fail whose word matches a pattern.
func (m *brokenMarket) breakable(t *testing.T, path, program, file, word, pattern string) {
	script := fmt.Sprintf("#!/bin/sh\n[ -e %s ] && case \"%s\" in %s) exit 1; esac\nexec %s \"$@\"\n", filepath.Join(m.dir, file), word, pattern, program)
	succeed(t, os.MkdirAll(filepath.Dir(path), 0o755))
	succeed(t, os.WriteFile(path, []byte(script), 0o755))
}

func (m *brokenMarket) push(t *testing.T, repository string) string {
	return m.pushImageOf(t, repository+":1", []string{"/bin/sh"}, map[string]string{"busybox": m.busybox, "sh": "busybox", "sleep": "busybox"})
}

func (m *brokenMarket) sh(t *testing.T, script string) {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = m.dir
	_, err := outcomeIs(cmd, 0, "")
	succeed(t, err)
}

// await waits until a customer has so many runs in a state.
func (m *brokenMarket) await(t *testing.T, s *stranger, state string, want int) {
	eventually(t, nomadWait, state+" runs", func() error {
		if runs := s.types(0, "", "joule runs --limit 50"); strings.Count(runs, state) < want {
			return fmt.Errorf("want %d, got\n%s\n%s", want, runs, m.operator(t, "status"))
		}
		return nil
	})
}

func (m *brokenMarket) startsOnShaky(t *testing.T, s *stranger, since time.Time) (starts int) {
	allocs, _, err := m.cluster.NomadAPI.Allocations().List(&api.QueryOptions{Namespace: s.name})
	succeed(t, err)
	for _, a := range allocs {
		if a.NodeName == m.shaky.Name && a.CreateTime > since.UnixNano() {
			starts++
			why, _ := nomadview.StartFailure(a)
			t.Logf("after %v: %s: %s", time.Unix(0, a.CreateTime).Sub(since).Round(time.Millisecond), nomadview.StartFailureCode(a), why)
		}
	}
	return starts
}
