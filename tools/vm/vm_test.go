// Package vm runs the driver's tests on machines that this one isn't: a Debian
// with systemd, in qemu, whose cgroups are v2 or v1 alone. `make test-v2` and
// `make test-v1` build the machine's disk and start it.
package vm

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

var (
	cgroups = flag.String("cgroups", "", "test on a machine with these cgroups alone: `v2 or v1`")
	disk    = flag.String("disk", "", "`directory` of the machine's disk, kernel and initrd")
	only    = flag.String("only", "", "`regexp` of the tests to run there; all by default")
)

type suite struct{ pkg, run, args string }

// machine is one boot.
type machine struct {
	name     string
	emulated string // kernel parameters
	suites   []suite
}

// Two emulated CPUs are too slow for a whole cluster's heartbeats and timeouts. Linux is told that its time stamp
// counter runs at 12 GHz, so the guest's clock runs three to six times slower, and its CPUs seem that much faster.
var machines = []machine{{"host", "", hostSuites}, {"cluster", "tsc_early_khz=12000000", clusterSuites}}

// hostSuites are the packages that depend on what a host's kernel and cgroups are.
var hostSuites = []suite{
	{pkg: "tools/testneeds", run: "Sandbox"},
	{pkg: "driver/cgroup"},
	{pkg: "driver/procevent"},
	{pkg: "driver/oci"},
	{pkg: "driver/image"},
	{pkg: "driver/shim"},
	{pkg: "driver/container"},
	{pkg: "driver/hostd", run: "^Test(Real|Runtime)"}, // the others have no real task
	{pkg: "tools/vm", run: "^Test(Installed|FailedWrite)", args: "-test.skip=^TestDemo"},
}

var clusterSuites = []suite{
	{pkg: "tools/vm", run: "^TestDemo", args: "'-test.skip=^Test(Installed|FailedWrite)'"},
	{pkg: "cli/e2e", run: "^TestCrashMatrix$/^the_clock", args: "-step-clock"},
}

const (
	// bootWait is until the kernel must have said a word. Where the machine is a
	// virtual one itself, KVM may be there and yet run no ordinary kernel.
	bootWait = 15 * time.Second
	// runMax bounds a machine's life; emulated, it is ten times slower than this one.
	runMax = 80 * time.Minute
)

// exact are tests that compare times more closely than an emulated processor
// keeps them: they are left out there.
var exact = []string{"TestCPUIsRusage", "TestCPUIsTheTasksOwn", "TestLeaderThreadExitsFirst", "UnderBusyLoops"}

// kernelModes are what makes systemd mount each kind of cgroups.
var kernelModes = map[string]string{
	"v2": "systemd.unified_cgroup_hierarchy=1",
	"v1": "systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller=1",
}

// begin and end mark a package's part of what the machine writes.
const begin, end = "=== package ", "=== end "

func TestMachine(t *testing.T) {
	if *cgroups == "" {
		t.Skip("needs a machine of its own: make test-v2 or make test-v1")
	}
	mode, ok := kernelModes[*cgroups]
	if !ok {
		t.Fatalf("-cgroups: must be v2 or v1 (got %q)", *cgroups)
	}
	for _, m := range machines {
		t.Run(m.name, func(t *testing.T) { m.test(t, mode) })
	}
}

func (m machine) test(t *testing.T, mode string) {
	tests := testDisk(t, m.suites)
	t.Log("the tests are built: starting the machine")
	ctx, cancel := context.WithTimeout(t.Context(), runMax)
	defer cancel()
	out := filepath.Join(t.TempDir(), "out")
	console, err := m.boot(ctx, mode, tests, out)
	if err != nil {
		t.Errorf("the machine: %v; its last words:\n%s", err, tail(console, 4000))
	}
	b, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.ReplaceAll(string(b), "\r\n", "\n")
	head, text, _ := strings.Cut(text, begin)
	t.Log(head)
	if want := "cgroups " + *cgroups + "\n"; !strings.Contains(head, want) {
		t.Fatalf("the machine isn't what it should be, want %q", want)
	}
	for _, s := range m.suites {
		t.Run(s.pkg, func(t *testing.T) {
			part, rest, ok := strings.Cut(text, end)
			if text = rest; !ok {
				t.Fatalf("it didn't come to its end:\n%s", tail(part, 4000))
			}
			_, text, _ = strings.Cut(text, begin)
			_, part, _ = strings.Cut(part, "\n")
			report(t, part)
		})
	}
}

// report tells how each test went as if it had run here.
func report(t *testing.T, out string) {
	cmd := exec.CommandContext(t.Context(), "go", "tool", "test2json", "-t")
	cmd.Stdin = strings.NewReader(out)
	events, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	said := map[string]*strings.Builder{}
	count := map[string]int{}
	for dec := json.NewDecoder(bytes.NewReader(events)); ; {
		var e struct {
			Action, Test, Output string
			Elapsed              float64
		}
		if err := dec.Decode(&e); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		if said[e.Test] == nil {
			said[e.Test] = &strings.Builder{}
		}
		said[e.Test].WriteString(e.Output)
		if e.Test == "" || e.Action != "pass" && e.Action != "fail" && e.Action != "skip" {
			continue
		}
		count[e.Action]++
		t.Run(e.Test, func(t *testing.T) {
			switch e.Action {
			case "skip":
				t.Skip(said[e.Test])
			case "fail":
				t.Error(said[e.Test])
			default:
				t.Logf("took %.1f s there", e.Elapsed)
			}
		})
	}
	if count["fail"] > 0 {
		t.Logf("beside the tests:\n%s", tail(said[""].String(), 8000))
	}
	// A panic or the time limit ends the tests without a word on the one that ran.
	if count["pass"] == 0 && *only == "" || count["fail"] == 0 && !strings.HasSuffix(strings.TrimSpace(out), "PASS") {
		t.Errorf("the tests didn't come to their end:\n%s", tail(out, 4000))
	}
}

func tail(s string, n int) string { return s[max(0, len(s)-n):] }

// testDisk makes the disk with the tests, what they need and what runs them.
func testDisk(t *testing.T, suites []suite) (path string) {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	run := func(name string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir = root
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
		}
	}
	script := &strings.Builder{}
	script.WriteString(strings.ReplaceAll(prelude, "EXACT", strings.Join(exact, "|")))
	for _, s := range suites {
		to := filepath.Join(dir, s.pkg)
		// Static, for the machine's C library may be an older one.
		run("go", "test", "-c", "-trimpath", "-tags=netgo,osusergo", "-ldflags=-s -w -linkmode=external -extldflags=-static", "-o", to+"/tests", "./"+s.pkg)
		if _, err := os.Stat(filepath.Join(root, s.pkg, "testdata")); err == nil {
			run("cp", "-r", filepath.Join(s.pkg, "testdata"), to)
		}
		pattern := s.run
		if *only != "" {
			pattern = *only
		}
		fmt.Fprintf(script, "echo '%s%s'\ncd /tests/%s && ./tests -test.v=test2json -test.timeout=45m '-test.run=%s' \"$skip\" %s\necho '%s'\n", begin, s.pkg, s.pkg, pattern, s.args, end)
	}
	run("env", "CGO_ENABLED=0", "go", "build", "-trimpath", "-ldflags=-s -w", "-o", filepath.Join(dir, "cli/e2e/programs")+"/",
		"./driver/hostd/testdata/escape", "./cli/e2e/testdata/sleep", "./cli/e2e/testdata/steps")
	run("cp", "-r", "bin", "jobs", dir)
	run("mkdir", "-p", filepath.Join(dir, "build"))
	run("cp", "-r", "build/bin", filepath.Join(dir, "build"))
	if nomad, err := exec.LookPath("nomad"); err == nil { // then make has built none
		run("cp", nomad, filepath.Join(dir, "build/bin/nomad"))
	}
	run("make", "--silent", "build", "BIN=build/newer", "VERSION=99.0.0")
	for version, bin := range map[string]string{"0.1.0": "bin", "99.0.0": "build/newer"} {
		run("env", "BIN="+bin, "VERSION="+version, "ARCH="+runtime.GOARCH,
			"build/bin/nfpm", "-config", "tools/nfpm/nfpm.yaml", "-target", filepath.Join(dir, "joule-"+version+".deb"))
	}
	if err := os.WriteFile(filepath.Join(dir, "run"), []byte(script.String()), 0o755); err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(t.TempDir(), "tests.ext4")
	run("mke2fs", "-q", "-t", "ext4", "-d", dir, path, "1G")
	return path
}

// prelude says what the machine is and makes it one that tests can run on.
const prelude = `uname -sr
case $(stat -fc %T /sys/fs/cgroup) in
cgroup2fs) echo cgroups v2;;
*) if [ -e /sys/fs/cgroup/unified ]; then echo cgroups hybrid; else echo cgroups v1; fi;;
esac
runc --version | head -1
crun --version | head -1
export PATH=/tests/bin:/tests/build/bin:$PATH:/tests/cli/e2e/programs HOME=/root
# Nomad asks for a way out, and for the name of the loopback.
echo 127.0.0.1 localhost >/etc/hosts
ip link add outside type dummy && ip addr add 10.9.8.7/24 dev outside && ip link set outside up && ip route add default via 10.9.8.1
skip=-test.skip=^$
if [ "$(systemd-detect-virt)" = qemu ]; then
	skip='-test.skip=EXACT'
	echo "emulated: without EXACT"
	export EMULATED=yes
fi
`

// boot runs a machine with the test disk until it turns itself off. It returns
// what the machine's console said.
func (m machine) boot(ctx context.Context, mode, tests, out string) (console string, err error) {
	if f, openErr := os.OpenFile("/dev/kvm", os.O_RDWR, 0); openErr == nil {
		_ = f.Close()
		if console, err = start(ctx, mode, tests, out, "kvm", "host"); !errors.Is(err, errSilent) {
			return console, err
		}
	}
	return start(ctx, mode+" tsc=reliable mitigations=off norandmaps "+m.emulated, tests, out, "tcg,thread=multi", "Westmere") // AVX is slow to emulate
}

var errSilent = errors.New("its kernel doesn't start")

func start(ctx context.Context, mode, tests, out, accel, cpu string) (console string, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64", "-accel", accel, "-cpu", cpu, "-m", "3072", "-smp", "2",
		"-nodefaults", "-display", "none", "-no-reboot", "-serial", "stdio", "-serial", "file:"+out,
		"-kernel", filepath.Join(*disk, "vmlinuz"), "-initrd", filepath.Join(*disk, "initrd"),
		"-drive", "if=virtio,format=raw,snapshot=on,file="+filepath.Join(*disk, "debian.ext4"),
		"-drive", "if=virtio,format=raw,readonly=on,file="+tests,
		"-append", "root=/dev/vda rw console=ttyS0 panic=-1 "+mode+
			` "systemd.run=/bin/sh -c 'mkdir -p /tests; mount -r /dev/vdb /tests; exec sh /tests/run >/dev/ttyS1 2>&1'"`+
			" systemd.run_success_action=poweroff systemd.run_failure_action=poweroff")
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	var text, qemu strings.Builder
	cmd.Stderr = &qemu
	if err := cmd.Start(); err != nil {
		return "", err
	}
	patience := bootWait
	if accel != "kvm" { // emulated on a busy machine
		patience *= 8
	}
	silent := time.AfterFunc(patience, func() { cancel(errSilent) })
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		if strings.Contains(lines.Text(), "Linux version") {
			silent.Stop()
		}
		text.WriteString(lines.Text() + "\n")
	}
	err = cmd.Wait()
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	return text.String() + qemu.String(), err
}
