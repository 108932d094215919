// Package tasknet connects and listens in tasks' own networks, from outside them.
package tasknet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/oci"
)

// Dial connects to addr in the network namespace of a process. addr must have a literal IP,
// so that the dial stays on the thread that has entered the namespace.
func Dial(ctx context.Context, pid func() (int, error), addr string) (net.Conn, error) {
	return dial(ctx, pid, addr, func(*os.File) error { return nil })
}

// ErrHost is returned for a task that has the host's own network.
var ErrHost = errors.New("the task is on the host's own network")

// DialTask is Dial for untrusted users: it returns ErrHost rather than connect in the
// host's network.
func DialTask(ctx context.Context, pid func() (int, error), addr string) (net.Conn, error) {
	return dial(ctx, pid, addr, refuseHostNetwork)
}

func dial(ctx context.Context, pid func() (int, error), addr string, check func(network *os.File) error) (conn net.Conn, err error) {
	err = enter(pid, check, func(*os.File) (err error) {
		var d net.Dialer
		conn, err = d.DialContext(ctx, "tcp", addr)
		return err
	})
	return conn, err
}

// enter runs do in the network namespace of a process, if check has nothing against that.
func enter(pid func() (int, error), check, do func(network *os.File) error) error {
	n, err := pid()
	if err != nil {
		return err
	}
	network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", n))
	if err != nil {
		return err
	}
	defer func() { _ = network.Close() }()
	if _, err := pid(); err != nil { // the pid may have been reused
		return err
	}
	if err := check(network); err != nil {
		return err
	}
	if errors.Is(refuseHostNetwork(network), ErrHost) {
		return do(network) // entering a namespace needs root, even one's own
	}
	return oci.InNetwork(fmt.Sprintf("/proc/self/fd/%d", network.Fd()), func() error { return do(network) })
}

// hostNetns is the network namespace in which this process started, which is the host's. It
// is read at startup, since /proc/self shows the main thread, which may later enter a
// task's namespace.
var hostNetns, errHostNetns = func() (st unix.Stat_t, err error) {
	err = unix.Stat("/proc/self/ns/net", &st)
	return st, err
}()

func refuseHostNetwork(network *os.File) error {
	var st unix.Stat_t
	err := errHostNetns
	if err == nil {
		err = unix.Fstat(int(network.Fd()), &st)
	}
	switch {
	case err != nil:
		return fmt.Errorf("tell the task's network from the host's: %w", err)
	case st.Dev == hostNetns.Dev && st.Ino == hostNetns.Ino:
		return ErrHost
	}
	return nil
}
