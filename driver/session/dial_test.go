package session

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"net"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/driver/standby"
)

// A server whose first answer is lost, as on a network that was cut, is found again before
// the kernel asks it once more.
func TestDialTriesAgainBesideTheKernel(t *testing.T) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Close(fd) }()
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Listen(fd, 0); err != nil { // one may wait; the kernel drops who comes after it
		t.Fatal(err)
	}
	name, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr := (&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: name.(*unix.SockaddrInet4).Port}).String()
	first, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = first.Close() }()
	// The queue gets room only with a second attempt, so the kernel's retransmissions alone never connect.
	var attempts atomic.Int32
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{ConnectStart: func(_, _ string) {
		if attempts.Add(1) != 2 {
			return
		}
		if c, _, err := unix.Accept(fd); err == nil {
			_ = unix.Close(c)
		}
	}})
	conn, err := dial(ctx, "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if n := attempts.Load(); n < 2 || dialEvery >= time.Second {
		t.Errorf("got %d attempts, one every %v; want a second one before the kernel's after 1s", n, dialEvery)
	}
}

// A host whose terms wait for a server comes back to it at once, however long it was away.
func TestHostWithMembersComesBackSoon(t *testing.T) {
	srv := newServer(t)
	srv.Set(func(h *sessiontest.Hooks) { h.MemberHeartbeatMs = 10 })
	cfg := config(t, srv.URL())
	cfg.BackoffMin, cfg.BackoffMax = 50*time.Millisecond, time.Hour
	srv.Enroll("h1", cfg.Key.Public().(ed25519.PublicKey))
	srv.Put(1, sessiontest.Place{Epoch: 1})
	host := newHost()
	host.members = []standby.Member{{Lease: 1, Epoch: 1, Ready: true}}
	s, err := New(cfg, host, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	var dials atomic.Int32
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{ConnectStart: func(_, _ string) { dials.Add(1) }}))
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { s.Run(ctx) })
	heard := func() bool {
		host.mu.Lock()
		defer host.mu.Unlock()
		return len(host.acks) > 0
	}
	srv.Await(t, "an acknowledgement", heard)
	srv.Stop()
	// With pauses that keep doubling, these would take a quarter of an hour.
	srv.Await(t, "16 attempts to connect", func() bool { return dials.Load() >= 16 })
	srv.Start(t)
	srv.Await(t, "a session", func() bool { return s.Status()[0].Connected })
}
