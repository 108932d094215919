package devcluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// TMPDIR may be a symbolic link, but /proc shows resolved paths.
func TestProcessesAreFoundThroughALink(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "link")
	testkit.NoError(t, os.Symlink(t.TempDir(), dir))
	log := testkit.Must(os.Create(filepath.Join(dir, "log")))
	program := filepath.Join(dir, "cat")
	testkit.Must(exec.Command("cp", testkit.Must(exec.LookPath("cat")), program).Output())
	testkit.NoError(t, log.Close())

	for _, c := range []struct {
		name, script string
		want         bool
	}{
		{"TMPDIR is the directory", `exec env TMPDIR="$0" cat`, true},
		{"TMPDIR is below it", `exec env TMPDIR="$0/tmp" cat`, true},
		{"TMPDIR begins with its name", `exec env TMPDIR="$0"2 cat`, false},
		{"writes a log", `exec cat 2>>"$0/log"`, true},
		{"its program is there", `exec "$0/cat"`, true},
		{"names a file", `exec cat - "$0/log"`, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			cmd := exec.Command("sh", "-c", c.script, dir)
			in, out := testkit.Must(cmd.StdinPipe()), testkit.Must(cmd.StdoutPipe())
			testkit.NoError(t, cmd.Start())
			t.Cleanup(func() { testkit.NoError(t, in.Close(), cmd.Wait()) })
			testkit.Must(in.Write([]byte("\n")))
			testkit.Must(out.Read(make([]byte, 1))) // now cat runs

			pids := testkit.Must(processesOf(dir))
			if got := slices.Contains(pids, cmd.Process.Pid); got != c.want {
				t.Errorf("found: %t, want %t", got, c.want)
			}
		})
	}
}

// The shell from which a cluster is started may write to a file of an abandoned one.
func TestTheCallerIsNotAmongTheProcesses(t *testing.T) {
	const dirVariable = "JOULE_TEST_DIR"
	if dir := os.Getenv(dirVariable); dir != "" {
		pids := testkit.Must(processesOf(dir))
		if !slices.Contains(pids, os.Getppid()) || slices.Contains(pids, os.Getpid()) {
			t.Errorf("got %v, want the parent %d and not the caller %d", pids, os.Getppid(), os.Getpid())
		}
		return
	}
	script := `exec 3>"$JOULE_TEST_DIR/file"; "$0" "$1"; exit $?`
	shell := exec.Command("sh", "-c", script, testkit.Must(os.Executable()), "-test.run=^"+t.Name()+"$")
	shell.Env = append(os.Environ(), dirVariable+"="+t.TempDir())
	out, err := shell.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "PASS") {
		t.Errorf("%v: %s", err, out)
	}
}
