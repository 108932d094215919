package nettest

import (
	"bytes"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/joulecloud/joule/tools/testneeds"
)

// Isolate runs the calling test in a new process with network and mount namespaces of its own,
// for tests that change the host's firewall or DNS. It returns true in that process alone.
func Isolate(t *testing.T) bool {
	t.Helper()
	const inside = "JOULE_TEST_ISOLATED"
	if os.Getenv(inside) != "" {
		return true
	}
	testneeds.Root(t)
	cmd := exec.Command("/proc/self/exe", "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), inside+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	if bytes.Contains(out, []byte("--- SKIP")) {
		_, missing, _ := bytes.Cut(out, []byte("needs "))
		missing, _, _ = bytes.Cut(missing, []byte("\n"))
		t.Skipf("needs %s", missing)
	}
	return false
}
