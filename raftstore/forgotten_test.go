package raftstore

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/keepalive/keepalivetest"
)

// Raft keeps a pool of connections, and would spend a whole RPC timeout on each dead one.
func TestForgottenConnectionsEnd(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	conns := map[string]net.Conn{}
	for _, name := range []string{"idle", "busy"} {
		if conns[name], err = dialPeer(t.Context(), l.Addr().String(), nil); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conns[name].Close() }()
	}
	keepalivetest.Forget(t, l.Addr().String())
	if _, err := conns["busy"].Write([]byte("?")); err != nil {
		t.Fatal(err)
	}
	for name, c := range conns {
		_ = c.SetDeadline(time.Now().Add(30 * time.Second))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ETIMEDOUT) {
			t.Errorf("%s: got %v, want that the kernel ends it", name, err)
		}
	}
}
