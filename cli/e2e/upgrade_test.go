package e2e

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
)

// pluginBefore is a plugin of an earlier release, for a test of upgrades between the two.
var pluginBefore = flag.String("plugin-before", "", "an earlier release's nomad-driver-joule")

// A task that one plugin has started goes on under the other, after an upgrade and after
// the way back, and is billed whole. The second time the agent restarts as well, and
// reads the task's handle from its disk.
func TestTasksOutliveTheirPlugin(t *testing.T) {
	if *pluginBefore == "" {
		t.Skip("needs -args -plugin-before FILE")
	}
	f := plainCluster.take(t)
	h := f.cluster.Hosts[0]
	path := filepath.Join(f.programs.PluginDir, pluginName)
	now, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { replaceFile(t, path, now) })
	before, err := os.ReadFile(*pluginBefore)
	if err != nil {
		t.Fatal(err)
	}
	install := func(plugin []byte) {
		t.Helper()
		replaceFile(t, path, plugin)
		f.newPlugin(t, h)
	}
	for _, way := range []struct {
		name     string
		from, to []byte
	}{{"upgrade", before, now}, {"way back", now, before}} {
		t.Run(way.name, func(t *testing.T) {
			for _, restart := range []bool{false, true} {
				install(way.from)
				_, alloc := f.submit(t, sleepFor(12*time.Second))
				lease := f.running(t, alloc)
				install(way.to)
				if restart {
					if err := errors.Join(h.Agent.Stop(20*time.Second), h.Agent.Start()); err != nil {
						t.Fatal(err)
					}
				}
				closed := f.closed(t, alloc)
				if closed.Id != lease.Id {
					t.Errorf("got lease L%d, the task began under L%d", closed.Id, lease.Id)
				}
				f.exact(t, closed, "sleep")
				eventually(t, nomadWait, "the task's end in Nomad", func() error {
					a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, nil)
					if err == nil && a.ClientStatus != "complete" {
						err = errors.New(a.ClientStatus + ": " + taskEvents(a))
					}
					return err
				})
			}
		})
	}
	install(now)
}

// newPlugin has the agent start the plugin anew, from the file that is there now.
func (f *fixture) newPlugin(t *testing.T, h *devcluster.Host) {
	t.Helper()
	old := pluginPid(t, h)
	kill(t, old, syscall.SIGKILL)
	eventually(t, 30*time.Second, "another plugin", func() error {
		for _, pid := range h.Agent.Family() {
			for _, plugin := range processes(t, pluginName) {
				if pid == plugin && pid != old {
					return nil
				}
			}
		}
		return errors.New("none yet")
	})
	if err := f.cluster.WaitHost(t.Context(), h); err != nil {
		t.Fatal(err)
	}
}
