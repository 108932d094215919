package tasknet

import (
	"errors"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/oci"
)

// /proc/PID/ns/net is the main thread's network, so no test may take that thread into another.
func init() { runtime.LockOSThread() }

// The newest listener gets every port of its address, as in a relay's upgrade, and the task keeps
// the same port on its other addresses.
func TestListen(t *testing.T) {
	network, _ := nettest.Namespace(t)
	task := exec.CommandContext(t.Context(), "sleep", "60")
	var own net.Listener
	if err := oci.InNetwork(network, func() (err error) {
		own, err = net.Listen("tcp", ":5432")
		return errors.Join(err, task.Start())
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = own.Close(), task.Wait() })
	pid := func() (int, error) { return task.Process.Pid, nil }
	listen := func(addr string) net.Listener {
		ln, err := Listen(pid, netip.MustParseAddr(addr))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = ln.Close() })
		return ln
	}
	reaches := func(addr string, ln net.Listener) {
		t.Helper()
		out, err := Dial(t.Context(), pid, addr)
		if err != nil {
			t.Fatal(err)
		}
		defer time.AfterFunc(10*time.Second, func() { _ = ln.Close() }).Stop()
		in, err := ln.Accept()
		if err != nil {
			t.Fatalf("%s went elsewhere", addr)
		}
		_, _ = in.Close(), out.Close()
	}
	old, other := listen("127.130.0.255"), listen("127.130.0.0")
	reaches("127.130.0.255:5432", old)
	reaches("127.130.0.0:80", other)
	reaches("127.0.0.1:5432", own)
	next := listen("127.130.0.255")
	reaches("127.130.0.255:1", next)
	_ = next.Close()
	reaches("127.130.0.255:1", old)
}
