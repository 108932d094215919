package e2e

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/tools/longtest"
)

// outage is longer than every wait of a session.
var outage = flag.Duration("outage", longtest.Size(10*time.Second, 3*time.Minute), "how long settlement is unreachable in TestCrashMatrix")

// stepClock has the tests set the machine's clock, which must be theirs alone:
// see tools/vm.
var stepClock = flag.Bool("step-clock", false, "set the clock of this machine in TestCrashMatrix")

// A fault hits a host, or the whole cluster, in the middle of its tasks.
type fault struct {
	name string
	host int           // whose; see TestCrashMatrix
	gap  time.Duration // the bill may have a flagged gap of that length; 0: it must be exact
	last time.Duration // how long the fault lasts, if the long task is to outlast it
	hit  func(t *testing.T, f *fixture, h *devcluster.Host, tasks []*member)
}

const (
	// checkpointGap is how much of a task's last moments nobody may know of: two
	// seconds of hostd's, and what a busy machine adds.
	checkpointGap = 2500 * time.Millisecond
	fullFor       = 3 * time.Second

	clockSet = "the clock set forward and back by an hour"
)

func faults() []fault {
	return []fault{
		{"nothing", 0, 0, 0, func(*testing.T, *fixture, *devcluster.Host, []*member) {}},
		{"kill -9 of the plugin", 0, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			kill(t, pluginPid(t, h), syscall.SIGKILL)
		}},
		{"kill -9 of hostd", 0, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			kill(t, hostdPid(t, h), syscall.SIGKILL)
		}},
		{"SIGTERM of hostd", 1, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			kill(t, hostdPid(t, h), syscall.SIGTERM)
		}},
		{"kill -9 of plugin and hostd", 1, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			kill(t, pluginPid(t, h), syscall.SIGKILL)
			kill(t, hostdPid(t, h), syscall.SIGKILL)
		}},
		{"hostd stopped for three seconds", 0, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			pid := hostdPid(t, h)
			kill(t, pid, syscall.SIGSTOP)
			time.Sleep(3 * time.Second)
			kill(t, pid, syscall.SIGCONT)
		}},
		{"kill -9 of the Nomad client and its restart", 1, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			if err := errors.Join(h.Agent.Kill(), h.Agent.Start()); err != nil {
				t.Fatal(err)
			}
		}},
		{"SIGTERM of the Nomad client and its restart", 0, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			if err := errors.Join(h.Agent.Stop(20*time.Second), h.Agent.Start()); err != nil {
				t.Fatal(err)
			}
		}},
		{"kill -9 of the shims", 1, checkpointGap, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			for _, pid := range shims(t, h) {
				err := syscall.Kill(pid, syscall.SIGKILL)
				if !errors.Is(err, syscall.ESRCH) { // the short task may have ended meanwhile
					succeed(t, err)
				}
			}
		}},
		{"the runtime replaced by a newer one", 0, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			newRuntime(t, f.programs.Runtime)
		}},
		{"plugin and hostd upgraded in place", 1, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			upgrade(t, f, h)
		}},
		{"the spool torn", 0, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			pid := hostdPid(t, h)
			kill(t, pid, syscall.SIGSTOP) // the plugin starts another as soon as this one is dead
			tear(t, filepath.Join(h.DataDir(), "spool.db"))
			kill(t, pid, syscall.SIGKILL)
		}},
		{"the disk full", 1, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			full(t, h.DataDir(), fullFor)
		}},
		{"the host restarted", 1, checkpointGap, 0, func(t *testing.T, f *fixture, h *devcluster.Host, tasks []*member) {
			time.Sleep(checkpointGap) // until something is recorded of every task
			reboot(t, h, tasks)
		}},
		{"kill -9 of the settlement server and its restart", 2, 0, 0, func(t *testing.T, f *fixture, _ *devcluster.Host, _ []*member) {
			if err := f.cluster.Server.Kill(); err != nil {
				t.Fatal(err)
			}
			if err := f.cluster.RestartServer(t.Context()); err != nil {
				t.Fatal(err)
			}
		}},
		{"settlement unreachable for long", 2, 0, *outage, func(t *testing.T, f *fixture, _ *devcluster.Host, _ []*member) {
			if err := f.cluster.Server.Stop(10 * time.Second); err != nil {
				t.Fatal(err)
			}
			time.Sleep(*outage)
			if err := f.cluster.RestartServer(t.Context()); err != nil {
				t.Fatal(err)
			}
		}},
		{clockSet, 2, 0, 0, func(t *testing.T, f *fixture, h *devcluster.Host, _ []*member) {
			for _, by := range []time.Duration{time.Hour, -2 * time.Hour, time.Hour} {
				setClock(t, by)
				time.Sleep(time.Second)
				kill(t, hostdPid(t, h), syscall.SIGKILL) // the next one knows the old time from its files alone
				time.Sleep(time.Second)
			}
		}},
	}
}

// Each fault hits a short, a long and a frozen task in the middle. Afterwards
// each bill is exact to the millisecond, or has a gap that is flagged, and is
// never more than what was used; Nomad knows how each task ended; and nothing of
// them is left on the host. Faults of the two hosts run side by side; those of
// settlement hit both.
func TestCrashMatrix(t *testing.T) {
	programsOrSkip(t)
	_, _ = newer() // built before clusters run; upgrade reports a failure
	f := bridgeCluster.take(t)
	t.Run("hosts", func(t *testing.T) {
		hosts := map[string]func(*testing.T){}
		for i, h := range f.cluster.Hosts {
			hosts[h.Name] = func(t *testing.T) {
				for _, fault := range faults() {
					if fault.host == i {
						t.Run(fault.name, func(t *testing.T) { f.crash(t, h, fault) })
					}
				}
			}
		}
		sideBySide(t, hosts)
	})
	for _, fault := range faults() {
		if fault.host == len(f.cluster.Hosts) {
			t.Run(fault.name, func(t *testing.T) { f.crash(t, f.cluster.Hosts[0], fault) })
		}
	}
}

func (f *fixture) crash(t *testing.T, h *devcluster.Host, fault fault) {
	if fault.name == clockSet && !*stepClock {
		t.Skip("needs a machine whose clock may be set: make test-v2")
	}
	tasks := func() []*member {
		installation.RLock()
		defer installation.RUnlock()
		return f.members(t, h, fault.last)
	}()
	frozen := tasks[len(tasks)-1]
	fault.hit(t, f, h, tasks)
	frozen.thaw(t, h)
	for _, m := range tasks {
		lease := f.closed(t, m.alloc)
		if lease.Id != m.lease.Id {
			t.Errorf("%s: got lease L%d, the task began under L%d", m.name, lease.Id, m.lease.Id)
		}
		ended := f.judge(t, m, lease, fault.gap)
		f.knows(t, m, ended)
	}
	f.spoolEmpty(t, h)
	if err := f.cluster.WaitHost(t.Context(), h); err != nil {
		t.Error(err)
	}
	for _, m := range tasks {
		f.nothingLeft(t, m)
	}
}

// setClock sets the machine's clock forward, or back.
func setClock(t *testing.T, by time.Duration) {
	t.Helper()
	tv := syscall.NsecToTimeval(time.Now().Add(by).UnixNano())
	if err := syscall.Settimeofday(&tv); err != nil {
		t.Fatal(err)
	}
}

// shims are the host's.
func shims(t *testing.T, h *devcluster.Host) []int {
	t.Helper()
	return processes(t, "joule-shim", h.DataDir())
}

// replaceFile puts another file with the content in the place of path, as a
// package manager does.
func replaceFile(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := errors.Join(os.WriteFile(path+".new", content, 0o755), os.Rename(path+".new", path)); err != nil {
		t.Fatal(err)
	}
}

// newRuntime replaces the OCI runtime by one that calls itself newer.
func newRuntime(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	old := path + ".old"
	if err := os.WriteFile(old, b, 0o755); err != nil {
		t.Fatal(err)
	}
	replaceFile(t, path, fmt.Appendf(nil, "#!/bin/sh\n[ \"$1\" != --version ] || { echo runc version 9.9.9; exit; }\nexec %s \"$@\"\n", old))
	t.Cleanup(func() { replaceFile(t, path, b) })
}

// newerVersion is what newer builds. It is above every release.
const newerVersion = "99.0.0"

// newer builds the programs as a newer version and returns their directory.
var newer = sync.OnceValues(func() (dir string, err error) {
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}
	dir = filepath.Join(root, "build", "newer")
	cmd := exec.Command("make", "--silent", "build", "BIN="+dir, "VERSION="+newerVersion)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build version %s: %w\n%s", newerVersion, err, out)
	}
	return dir, nil
})

// installation is shared by both hosts. A start fails if joule-shim is replaced at that moment (docs/upgrade.md),
// so one host's upgrade waits for the other's starts.
var installation sync.RWMutex

// upgrade replaces every program of the host by a newer version while they run,
// and has plugin and hostd start anew from what was installed.
func upgrade(t *testing.T, f *fixture, h *devcluster.Host) {
	t.Helper()
	dir, err := newer()
	if err != nil {
		t.Fatal(err)
	}
	for path, name := range map[string]string{
		f.programs.Joule: "joule", f.programs.Shim: "joule-shim", filepath.Join(f.programs.PluginDir, pluginName): filepath.Join("plugins", pluginName),
	} {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		func() {
			installation.Lock()
			defer installation.Unlock()
			replaceFile(t, path, b)
		}()
	}
	kill(t, pluginPid(t, h), syscall.SIGKILL)
	kill(t, hostdPid(t, h), syscall.SIGTERM)
	eventually(t, 30*time.Second, "hostd of the new version", func() error {
		info, err := h.Hostd().Host(t.Context())
		if err != nil {
			return err
		}
		if !strings.HasPrefix(info.Version, newerVersion) {
			return fmt.Errorf("version %s answers", info.Version)
		}
		return nil
	})
	eventually(t, 60*time.Second, "the new version in the node's attributes", func() error {
		node, err := f.node(h)
		if err == nil && !strings.HasPrefix(node.Attributes["driver.joule.version"], newerVersion) {
			err = fmt.Errorf("got %q", node.Attributes["driver.joule.version"])
		}
		return err
	})
}

// tear makes a database of which the middle is lost.
func tear(t *testing.T, path string) {
	t.Helper()
	w, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	info, err := w.Stat()
	if err != nil {
		t.Fatal(err)
	}
	junk := make([]byte, info.Size())
	for i := range junk {
		junk[i] = 0xa5
	}
	if _, err := w.WriteAt(junk, 0); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Truncate(info.Size()/2), w.Close()); err != nil {
		t.Fatal(err)
	}
}

// full leaves the host's file system, a tmpfs, no more room for a while.
func full(t *testing.T, dir string, wait time.Duration) {
	t.Helper()
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		t.Fatal(err)
	}
	used := (s.Blocks - s.Bfree) * uint64(s.Bsize)
	size := func(n uint64) {
		if err := syscall.Mount("tmpfs", dir, "tmpfs", syscall.MS_REMOUNT, fmt.Sprintf("size=%d", n)); err != nil {
			t.Fatal(err)
		}
	}
	size(max(used, uint64(s.Bsize)))
	if err := os.WriteFile(filepath.Join(dir, "probe"), make([]byte, 1<<16), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the disk isn't full: a write gives %v", err)
	}
	_ = os.Remove(filepath.Join(dir, "probe"))
	time.Sleep(wait)
	size(tmpfsBytes)
}

// reboot ends every process of the host at once and makes what is on disk
// another boot's.
func reboot(t *testing.T, h *devcluster.Host, tasks []*member) {
	t.Helper()
	hostd := hostdPid(t, h)
	all := slices.DeleteFunc(h.Agent.Family(), func(pid int) bool { return pid == hostd })
	all = append(all, hostd) // after the plugin, which would start another
	if err := h.Agent.Kill(); err != nil {
		t.Fatal(err)
	}
	for _, pid := range append(all, shims(t, h)...) {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			t.Fatal(err)
		}
	}
	for _, m := range tasks {
		if p := m.freezer(); p != "" {
			if err := os.WriteFile(filepath.Join(filepath.Dir(p), "cgroup.kill"), []byte("1"), 0); err != nil && !errors.Is(err, os.ErrNotExist) {
				t.Fatal(err)
			}
		}
	}
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		t.Fatal(err)
	}
	now := strings.TrimSpace(string(b))
	changed := 0
	for _, m := range tasks {
		files, err := filepath.Glob(filepath.Join(h.DataDir(), "tasks", m.container, "*.json"))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			b, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if text := strings.ReplaceAll(string(b), now, "00000000-1111-2222-3333-444444444444"); text != string(b) {
				changed++
				replaceFile(t, file, []byte(text))
			}
		}
	}
	if changed == 0 {
		t.Error("no task has the boot id on its disk")
	}
	if err := h.Agent.Start(); err != nil {
		t.Fatal(err)
	}
}
