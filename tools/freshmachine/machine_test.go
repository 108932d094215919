// Package freshmachine installs Joule's packages on bare Debian machines, and types what the manual
// says. The machines are containers with systemd, on a network that leads nowhere else. `make test-fresh`
// runs it.
package freshmachine

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/release"
)

var (
	roots   = flag.String("roots", "", "`directory` with the root file systems bookworm and trixie")
	version = flag.String("version", release.Version(), "of the packages in build/")
	hold    = flag.Duration("hold", 0, "keep the machines for this long after a failure")
)

func shell(t *testing.T, format string, args ...any) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", fmt.Sprintf(format, args...)).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", fmt.Sprintf(format, args...), err, out)
	}
}

// network is a switch in a namespace of its own.
type network struct {
	name     string
	machines int
}

func newNetwork(t *testing.T) *network {
	if *roots == "" {
		t.Skip("needs root file systems: make test-fresh")
	}
	n := &network{name: fmt.Sprint("joule-fresh-", os.Getpid())}
	shell(t, "ip netns add %s; ip -n %[1]s link add switch up type bridge; ip -n %[1]s addr add 10.77.0.254/24 dev switch", n.name)
	t.Cleanup(func() { shell(t, "ip netns del %s", n.name) })
	return n
}

// machine is a bare Debian with one of the packages in /root. All are called "debian".
type machine struct {
	*testing.T
	name, ip, root string
	nspawn         *exec.Cmd
	init           string      // its pid
	serial         *serialPort // of a guest, which has no nspawn
}

func (n *network) newMachine(t *testing.T, release, pkg string) *machine {
	n.machines++
	m := &machine{T: t, name: fmt.Sprint(n.name, "-", n.machines), ip: fmt.Sprint("10.77.0.", n.machines), root: filepath.Join(t.TempDir(), "root")}
	shell(t, "cp -a '%s/%s' '%s'; cp ../../build/%s_%s_%s.deb '%[3]s/root'", *roots, release, m.root, pkg, *version, runtime.GOARCH)
	// Nomad looks the bridge up in the files of a kernel's package, which a container lacks.
	shell(t, `cd '%s'; mkdir -p lib/modules/$(uname -r); echo kernel/net/bridge/bridge.ko >lib/modules/$(uname -r)/modules.builtin`, m.root)
	shell(t, `ip netns add %s; ip -n %s link add port%d up master switch type veth peer eth0 netns %[1]s
		ip -n %[1]s addr add %[4]s/24 dev eth0; ip -n %[1]s link set lo up; ip -n %[1]s link set eth0 up; ip -n %[1]s route add default via 10.77.0.254`, m.name, n.name, n.machines, m.ip)
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := m.try("{ journalctl -o cat -u nomad | grep level= || :; journalctl -n 25 -o cat -u 'joule*' -u nomad; } | cut -c-300")
			t.Logf("the journal of %s (nsenter -a -t %s):\n%s", m.ip, m.init, log)
			time.Sleep(*hold)
			*hold = 0
		}
		m.powerOff()
		shell(t, "ip netns del %s", m.name)
	})
	m.boot()
	return m
}

func (m *machine) boot() {
	m.Helper()
	m.nspawn = exec.Command("./boot.sh", m.name, m.root)
	var complaints strings.Builder
	m.nspawn.Stderr = &complaints
	if err := m.nspawn.Start(); err != nil {
		m.Fatal(err)
	}
	for began := time.Now(); m.init == ""; time.Sleep(100 * time.Millisecond) {
		out, _ := exec.Command("pgrep", "--exact", "--parent", fmt.Sprint(m.nspawn.Process.Pid), "systemd").Output()
		if m.init = strings.TrimSpace(string(out)); time.Since(began) > time.Minute {
			m.powerOff()
			m.Fatalf("the machine doesn't boot: %s", &complaints)
		}
	}
	m.await("systemctl is-system-running", "running|degraded")
}

// powerOff kills all of the machine's processes, and removes its cgroups.
func (m *machine) powerOff() {
	_, _, m.init = m.nspawn.Process.Signal(syscall.SIGTERM), m.nspawn.Wait(), ""
	// Only its own cgroups are walked. Other tests remove theirs at any time, which makes find fail.
	shell(m.T, `for group in $(./cgroups.sh %s); do [ ! -d "$group" ] || find "$group" -depth -type d -delete; done`, m.name)
}

// shutDown powers the machine off as its owner would, and waits for that.
func (m *machine) shutDown() {
	m.Helper()
	_, _ = m.try("systemctl poweroff") // the shutdown may kill this shell
	late := time.AfterFunc(2*time.Minute, func() { _ = m.nspawn.Process.Signal(syscall.SIGTERM) })
	_ = m.nspawn.Wait()
	if !late.Stop() {
		m.Errorf("%s didn't shut down in two minutes", m.ip)
	}
	m.powerOff()
}

func (m *machine) try(script string) (string, error) {
	if m.serial != nil {
		return m.serial.try(script)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	// The shell moves into the machine's cgroups, where a login's would be.
	cmd := exec.CommandContext(ctx, "nsenter", "--all", "--target", m.init, "sh", "-ec",
		`for c in /sys/fs/cgroup/*/; do { echo $$ >"$c/cgroup.procs"; } 2>/dev/null || :; done; cd; . ./.profile; `+script)
	cmd.Env, cmd.WaitDelay = []string{"HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"}, time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func find(pattern, text string) []byte {
	return regexp.MustCompile("(?s)" + pattern).Find([]byte(text))
}

// findProcesses is a command that prints the comm files of the processes whose whole name matches the pattern, and fails if there is none.
// The status is the second grep's, because the first one also fails when any process ends while it reads.
func findProcesses(pattern string) string {
	return `grep -lsxE "` + pattern + `" /proc/[0-9]*/comm | grep .`
}

// run types a script as root, and returns what matches the pattern in its output.
func (m *machine) run(script, pattern string) string {
	m.Helper()
	out, err := m.try(script)
	if err != nil || pattern != "" && find(pattern, out) == nil {
		m.Fatalf("%s: %.300s: %v, want %s:\n%s", m.ip, script, err, pattern, out)
	}
	return string(find(pattern, out))
}

// await repeats a script until its output matches, and returns the match.
func (m *machine) await(script, pattern string) string {
	m.Helper()
	return m.awaitWithin(2*time.Minute, script, pattern)
}

func (m *machine) awaitWithin(limit time.Duration, script, pattern string) string {
	m.Helper()
	for began := time.Now(); ; time.Sleep(500 * time.Millisecond) {
		out, _ := m.try(script)
		if match := find(pattern, out); match != nil {
			return string(match)
		}
		if time.Since(began) > limit {
			m.Fatalf("%s: %s: want %s:\n%s", m.ip, script, pattern, out)
		}
	}
}
