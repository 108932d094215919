package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/internal/testkit"
)

// plainDemo prepares a demo without containers, which any user can run. Its cluster's
// directory is below the returned one.
func plainDemo(t *testing.T, out string) (cmd *exec.Cmd, tmp string) {
	t.Helper()
	p, err := builtPrograms()
	if errors.Is(err, errNeeds) {
		t.Skip(err)
	}
	succeed(t, err)
	private := t.TempDir()
	succeed(t, os.Chmod(private, 0o700)) // like a checkout in /root
	joule, nomad := filepath.Join(private, "joule"), filepath.Join(private, "nomad")
	succeed(t, copyFile(p.Joule, joule), copyFile(p.Nomad, nomad), copyFile(p.Shim, filepath.Join(private, "joule-shim")),
		copyFile(filepath.Join(p.PluginDir, pluginName), filepath.Join(private, "plugins", pluginName)))
	tmp, err = os.MkdirTemp("/tmp", "first")
	succeed(t, err)
	t.Cleanup(func() { succeed(t, os.RemoveAll(tmp)) })
	cmd = exec.CommandContext(t.Context(), joule, "demo", "-runner", "process", "-nomad", nomad, "-out", out)
	cmd.Env = append(os.Environ(), "TMPDIR="+tmp)
	return cmd, tmp
}

// wantNothingLeft checks that no file or process of a demo's cluster remains.
func wantNothingLeft(t *testing.T, tmp string) {
	t.Helper()
	if left, _ := os.ReadDir(tmp); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
	commands, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range commands {
		if text, _ := os.ReadFile(file); bytes.Contains(text, []byte(tmp+"/")) {
			t.Errorf("still running: %q", text)
		}
	}
}

// clusterProcess returns the supervisor's child, which runs the one cluster in tmp.
func clusterProcess(t *testing.T, tmp string) int {
	t.Helper()
	var pids []int
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range files {
		environment, _ := os.ReadFile(file) // the process may have ended
		if bytes.Contains(environment, []byte("JOULE_CLUSTER_DIR="+tmp+"/")) {
			pids = append(pids, testkit.Must(strconv.Atoi(filepath.Base(filepath.Dir(file)))))
		}
	}
	if len(pids) == 0 {
		t.Fatalf("no process runs a cluster in %s", tmp)
	}
	return slices.Min(pids) // a child that it has just forked has the same environment
}

func TestDemoWithoutContainers(t *testing.T) {
	takePlace(t)
	out := t.TempDir()
	notes := filepath.Join(out, "notes.txt")
	succeed(t, os.WriteFile(notes, []byte("mine"), 0o644))
	cmd, tmp := plainDemo(t, out)
	output, err := cmd.CombinedOutput()
	if err != nil || !bytes.Contains(output, []byte("no isolation")) {
		t.Fatalf("got %v:\n%s", err, output)
	}
	var bill demo.Bill
	text, err := os.ReadFile(filepath.Join(out, "bill.json"))
	succeed(t, errors.Join(err, json.Unmarshal(text, &bill)))
	checkBill(t, bill, 2)
	for _, l := range bill.Leases {
		if least := map[string]uint64{"crowd": 2320, "datacenter": 4190}[l.Class]; l.WallMs < least {
			t.Errorf("%s: billed %d ms for a sleep of %d", l.Host, l.WallMs, least)
		}
	}
	if !exists(notes) {
		t.Error("the demo removed a file that it didn't write")
	}
	wantNothingLeft(t, tmp)
}

func TestCrashedDemoLeavesNothing(t *testing.T) {
	takePlace(t)
	cmd, tmp := plainDemo(t, t.TempDir())
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	succeed(t, errors.Join(err, cmd.Start()))
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if !strings.Contains(lines.Text(), "joule pool status") { // a task runs, and another is frozen
			continue
		}
		succeed(t, syscall.Kill(clusterProcess(t, tmp), syscall.SIGKILL))
	}
	if err := cmd.Wait(); err == nil || !strings.Contains(stderr.String(), "SIGKILL") {
		t.Errorf("got %v: %s", err, &stderr)
	}
	wantNothingLeft(t, tmp)
}

func TestInterruptedDemoSaysSo(t *testing.T) {
	takePlace(t)
	cmd, tmp := plainDemo(t, t.TempDir())
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	succeed(t, err, cmd.Start())
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if strings.Contains(lines.Text(), "no isolation") {
			succeed(t, cmd.Process.Signal(os.Interrupt))
		}
	}
	if err := cmd.Wait(); err == nil || stderr.String() != "joule: error: the demo was interrupted\n" {
		t.Errorf("got %v: %s", err, &stderr)
	}
	wantNothingLeft(t, tmp)
}

// Each fault of a machine is named with its remedy before anything is built.
func TestPreflight(t *testing.T) {
	root, err := moduleRoot()
	succeed(t, err)
	empty := t.TempDir()
	for _, tt := range []struct {
		env        []string
		args, want string
	}{
		{[]string{"GO=no-such-go"}, "build", "install Go"},
		{[]string{"GOCACHE=/proc/cache"}, "build", "set HOME or GOCACHE"},
		{[]string{"GOMODCACHE=" + empty, "GOPROXY=off"}, "build", "go online"},
		{[]string{"CC=no-such-cc"}, fmt.Sprintf("cluster %s/nomad", empty), "install gcc"},
	} {
		cmd := exec.CommandContext(t.Context(), "tools/preflight.sh", strings.Fields(tt.args)...)
		cmd.Dir, cmd.Env = root, append(os.Environ(), tt.env...)
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), tt.want) {
			t.Errorf("%v: got %v: %s", tt.env, err, out)
		}
	}
}
