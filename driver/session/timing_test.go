package session

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptrace"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// refusingAddress is a loopback port that the test holds and doesn't listen on.
func refusingAddress(t *testing.T) string {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(fd) })
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	name, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", name.(*unix.SockaddrInet4).Port)
}

// longestPause runs fn for a stretch of virtual time, and returns the longest part of it
// in which no connection attempt began. If hang is set, no attempt gets an answer.
func longestPause(t *testing.T, stretch time.Duration, hang bool, fn func(context.Context)) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), stretch)
	defer cancel()
	var mu sync.Mutex
	var pauses []time.Duration
	last := time.Now()
	mark := func() {
		mu.Lock()
		defer mu.Unlock()
		pauses = append(pauses, time.Since(last))
		last = time.Now()
	}
	fn(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{ConnectStart: func(_, _ string) {
		mark()
		if hang {
			<-ctx.Done()
		}
	}}))
	<-ctx.Done()
	synctest.Wait()
	mark()
	return slices.Max(pauses)
}

// The kernel repeats a lost SYN after 1 s. Every new attempt comes sooner.
func TestEveryAttemptComesBeforeTheKernels(t *testing.T) {
	addr := refusingAddress(t)
	synctest.Test(t, func(t *testing.T) {
		pause := longestPause(t, dialMax, true, func(ctx context.Context) { _, _ = dial(ctx, "tcp", addr) })
		if pause != dialEvery || pause >= 950*time.Millisecond {
			t.Errorf("got up to %v between attempts, want %v, and less than 950 ms", pause, dialEvery)
		}
	})
}

// Whenever its server comes back, a host with members tries it within 100 ms.
func TestHostWithMembersNeverPausesLong(t *testing.T) {
	cfg := config(t, "http://"+refusingAddress(t))
	cfg.BackoffMin, cfg.BackoffMax = Default().BackoffMin, time.Hour
	synctest.Test(t, func(t *testing.T) {
		s, err := New(cfg, newHost(), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		s.members.Store(true) // TestHostWithMembersComesBackSoon has a heartbeat do this
		const most = 100 * time.Millisecond
		if pause := longestPause(t, 20*time.Second, false, s.Run); pause > most {
			t.Errorf("got up to %v between attempts, want at most %v", pause, most)
		}
	})
}
