package tasknet

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/tools/testneeds"
)

// What listens on the host's loopback is out of strangers' reach, and what listens on that of
// a task isn't.
func TestDialTask(t *testing.T) {
	testneeds.Root(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ln.Close() }()
	self := func() (int, error) { return os.Getpid(), nil }
	if c, err := Dial(t.Context(), self, ln.Addr().String()); err != nil {
		t.Errorf("this network: got %v", err)
	} else {
		_ = c.Close()
	}
	if _, err := DialTask(t.Context(), self, ln.Addr().String()); !errors.Is(err, ErrHost) {
		t.Errorf("the host's own network: got %v, want a refusal", err)
	}

	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip("needs ip")
	}
	namespace, _ := nettest.Namespace(t)
	task := exec.Command("cat")
	in, err := task.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	var inside net.Listener
	if err := oci.InNetwork(namespace, func() (err error) {
		if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
			return errors.New(string(out))
		}
		if inside, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			return err
		}
		return task.Start()
	}); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = in.Close(), task.Wait() }()
	go func() {
		if c, err := inside.Accept(); err == nil {
			_, _ = io.WriteString(c, "inside")
			_ = c.Close()
		}
	}()
	its := func() (int, error) { return task.Process.Pid, nil }
	c, err := DialTask(t.Context(), its, inside.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if b, err := io.ReadAll(c); err != nil || string(b) != "inside" {
		t.Errorf("got %q, %v", b, err)
	}
	_ = c.Close()
	_ = inside.Close()
	if _, err := DialTask(t.Context(), its, inside.Addr().String()); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("nobody listens: got %v", err)
	}
	// The pid may be another's by the time that its network is open.
	asked := 0
	gone := func() (int, error) {
		if asked++; asked > 1 {
			return 0, os.ErrProcessDone
		}
		return task.Process.Pid, nil
	}
	if _, err := DialTask(t.Context(), gone, "127.0.0.1:1"); !errors.Is(err, os.ErrProcessDone) || strings.Contains(err.Error(), "refused") {
		t.Errorf("a task that has ended: got %v", err)
	}
}
