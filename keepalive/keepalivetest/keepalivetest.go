// Package keepalivetest makes connections die in silence, for tests.
package keepalivetest

import (
	"net"
	"os"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

// Forget simulates a restarted router: both ends of this process's existing TCP connections
// to addr drop every packet from now on. New connections work.
func Forget(t testing.TB, addr string) {
	t.Helper()
	server, err := net.ResolveTCPAddr("tcp4", addr)
	if err != nil {
		t.Fatal(err)
	}
	isServer := func(a unix.Sockaddr) bool {
		in, ok := a.(*unix.SockaddrInet4)
		return ok && in.Port == server.Port && server.IP.Equal(in.Addr[:])
	}
	files, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	forgotten := 0
	for _, f := range files {
		fd, _ := strconv.Atoi(f.Name())
		local, _ := unix.Getsockname(fd)
		if peer, err := unix.Getpeername(fd); err != nil || !isServer(peer) && !isServer(local) {
			continue
		}
		if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll); err != nil {
			t.Skip("needs socket filters: ", err)
		}
		forgotten++
	}
	if forgotten == 0 {
		t.Fatalf("no connection with %s", addr)
	}
}
