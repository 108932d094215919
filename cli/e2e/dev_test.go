package e2e

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// The sandbox's network has the usual ports free. The test runs alone, since the manual's `joule dev` takes two of them.
func TestDevGetsItsUsualPortsAfterAKill(t *testing.T) {
	p := programsOrSkip(t)
	tmp := testkit.Must(os.MkdirTemp("", "dev"))
	start := func(after string) *exec.Cmd {
		t.Helper()
		dev := exec.CommandContext(t.Context(), p.Joule, "dev", "-hosts", "1", "-nomad", p.Nomad, "-runc", p.Runtime)
		dev.Env = append(os.Environ(), "TMPDIR="+tmp)
		dev.Stderr = t.Output()
		lines := bufio.NewScanner(testkit.Must(dev.StdoutPipe()))
		succeed(t, dev.Start())
		var said strings.Builder
		for lines.Scan() && !strings.Contains(lines.Text(), "Ctrl-C stops") {
			said.WriteString(lines.Text() + "\n")
		}
		for _, port := range []string{"7433", "4646", "7480", "7450"} {
			if !strings.Contains(said.String(), "127.0.0.1:"+port) {
				t.Errorf("after %s, joule dev doesn't use port %s:\n%s", after, port, &said)
			}
		}
		return dev
	}
	kill := func(dev *exec.Cmd) {
		succeed(t, dev.Process.Kill())
		_, _ = dev.Process.Wait() // Cmd.Wait would wait for the child, which has the same pipes
	}

	dev := start("nothing")
	child := clusterProcess(t, tmp)
	kill(dev)
	eventually(t, nomadWait, "stop of the cluster by the command's child", func() error {
		_ = syscall.Kill(child, syscall.SIGTERM) // as the kernel does for each of the command's threads that ends late
		if left := testkit.Must(os.ReadDir(tmp)); len(left) > 0 {
			return fmt.Errorf("%v are left", left)
		}
		return nil
	})

	dev = start("a stop by the child")
	child = clusterProcess(t, tmp)
	succeed(t, syscall.Kill(child, syscall.SIGSTOP)) // as if it took long to stop its cluster
	kill(dev)

	dev = start("a kill of the command")
	child = clusterProcess(t, tmp)
	succeed(t, dev.Process.Signal(syscall.SIGSTOP), syscall.Kill(child, syscall.SIGKILL))
	kill(dev)

	dev = start("a kill of the command and its child")
	succeed(t, dev.Process.Signal(os.Interrupt), dev.Wait())
	wantNothingLeft(t, tmp)
}
