package testneeds

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

// With these variables, the test binary stands for a package whose test runs a script.
const (
	scriptVariable = "JOULE_TEST_SCRIPT"
	filesVariable  = "JOULE_TEST_FILES_ONLY"
)

// These tests look at sandboxes from outside, so they have none themselves.
func TestMain(m *testing.M) {
	script := os.Getenv(scriptVariable)
	if script == "" {
		os.Exit(m.Run())
	}
	if os.Getenv(filesVariable) != "" {
		IsolateFiles()
	} else {
		Isolate()
	}
	shell := exec.Command("sh", "-ec", script)
	shell.Stdout, shell.Stderr = os.Stdout, os.Stderr
	_ = shell.Run() // its code is passed on
	os.Exit(shell.ProcessState.ExitCode())
}

func sandboxed(t *testing.T, tmp, script string) *exec.Cmd {
	t.Helper()
	if err := WhyNotRoot(); err != nil {
		t.Skip("needs " + err.Error())
	}
	cmd := exec.CommandContext(t.Context(), testkit.Must(os.Executable()))
	cmd.Env = append(os.Environ(), scriptVariable+"="+script, "TMPDIR="+tmp)
	return cmd
}

// litter returns a script that leaves files, a mount, cgroups and a process, which is frozen where v1's freezer exists.
// All of them have name in their names. It prints the sandbox's directory.
func litter(name string) string {
	return fmt.Sprintf(`
		mkdir /run/%[1]s /var/lib/%[1]s $TMPDIR/%[1]s
		mount -t tmpfs %[1]s $TMPDIR/%[1]s
		setsid sh -c 'sleep 600; : %[1]s' >/dev/null 2>&1 &
		for top in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/freezer; do
			[ -e $top/cgroup.procs ] || continue
			mkdir $top/%[1]s
			echo $! >$top/%[1]s/cgroup.procs
		done
		[ ! -d /sys/fs/cgroup/freezer ] || echo FROZEN >/sys/fs/cgroup/freezer/%[1]s/freezer.state
		echo $TMPDIR
		`, name)
}

// litterOf lists what is left of a sandbox whose script was litter(name).
func litterOf(name, dir string) []string {
	var left []string
	for _, path := range []string{dir, "/run/" + name, "/var/lib/" + name} {
		if exists(path) {
			left = append(left, path)
		}
	}
	for _, group := range subtree(cgroupRoot) {
		if strings.Contains(group, name) || strings.Contains(group, filepath.Base(dir)) {
			left = append(left, group)
		}
	}
	for _, file := range append(testkit.Must(filepath.Glob("/proc/[0-9]*/cmdline")), "/proc/self/mountinfo") {
		if text, _ := os.ReadFile(file); strings.Contains(string(text), name) {
			left = append(left, file)
		}
	}
	return left
}

func uniqueName() string { return fmt.Sprint("litter", time.Now().UnixNano()) }

func TestASandboxLeavesNothing(t *testing.T) {
	for kind, filesOnly := range map[string]string{"all namespaces": "", "files only": "1"} {
		t.Run(kind, func(t *testing.T) {
			name := uniqueName()
			cmd := sandboxed(t, t.TempDir(), litter(name)+"exit 7")
			cmd.Env = append(cmd.Env, filesVariable+"="+filesOnly)
			cmd.Stderr = t.Output()
			dir, err := cmd.Output()
			if cmd.ProcessState.ExitCode() != 7 {
				t.Fatalf("got %v, want the tests' exit code 7", err)
			}
			if left := litterOf(name, strings.TrimSpace(string(dir))); len(left) > 0 {
				t.Errorf("the sandbox left %q", left)
			}
		})
	}
}

func TestTheNextSandboxRemovesAKilledOne(t *testing.T) {
	tmp, name := t.TempDir(), uniqueName()
	killed := sandboxed(t, tmp, litter(name)+"sleep 600")
	out := bufio.NewReader(testkit.Must(killed.StdoutPipe()))
	testkit.NoError(t, killed.Start())
	dir := strings.TrimSpace(testkit.Must(out.ReadString('\n')))

	testkit.NoError(t, sandboxed(t, tmp, "true").Run())
	if !exists(dir) {
		t.Error("a sandbox that was in use was removed")
	}
	testkit.NoError(t, killed.Process.Kill())
	_ = killed.Wait() // it reports the signal
	testkit.NoError(t, sandboxed(t, tmp, "true").Run())
	if left := litterOf(name, dir); len(left) > 0 {
		t.Errorf("the killed sandbox left %q", left)
	}
}

func TestASandboxCannotReachTheMachine(t *testing.T) {
	listener := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { testkit.NoError(t, listener.Close()) })
	address, _ := listener.Addr().(*net.TCPAddr)
	for what, script := range map[string]string{
		"its configuration": "test ! -w /etc",
		"its programs":      "test ! -w /usr/bin && test ! -w /opt",
		"its processes":     "grep -q " + initName + " /proc/1/cmdline",
		"its ports":         fmt.Sprintf("! grep -q :%04X /proc/net/tcp", address.Port),
		"its cgroups":       "test -z \"$(find /sys/fs/cgroup -name 'joule-test-*')\"",
	} {
		out, err := sandboxed(t, t.TempDir(), script).CombinedOutput()
		if err != nil {
			t.Errorf("a test can reach %s: %v %s", what, err, out)
		}
	}
}

func TestKilledTestsFail(t *testing.T) {
	out, err := sandboxed(t, t.TempDir(), "kill -9 $PPID").CombinedOutput()
	var failure *exec.ExitError
	if !errors.As(err, &failure) || !strings.Contains(string(out), "SIGKILL") {
		t.Errorf("got %v: %s", err, out)
	}
}
