package relay

import (
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/shim"
)

// A fenced task's connections close at the moment when its slot lease expires, without a
// word from hostd. A renewal moves that moment.
func TestStreamsEndWithTheSlotLease(t *testing.T) {
	const slotLease, renewEvery = 500 * time.Millisecond, 130 * time.Millisecond
	for _, renewals := range []int{0, 1, 20} {
		dir := t.TempDir()
		term, err := shim.OpenTerm(dir)
		if err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			ts := newTasks(slog.New(slog.DiscardHandler))
			ts.boot = func() int64 { return time.Now().UnixNano() }
			renew := func() {
				if err := term.Set(time.Now().Add(slotLease).UnixNano()); err != nil {
					t.Fatal(err)
				}
			}
			renew()
			ts.replace([]hostapi.ServedTask{{Lease: 1, Epoch: 1, Runs: true, Strict: true, Dir: dir}})
			defer ts.replace(nil)
			userEnd, user := net.Pipe()
			taskEnd, task := net.Pipe()
			if !ts.add(ts.all[1], &stream{user: user, task: task}) {
				t.Fatal("a stream was refused within the slot lease")
			}
			for range renewals {
				time.Sleep(renewEvery)
				renew()
			}
			renewed := time.Now()
			for _, end := range []net.Conn{userEnd, taskEnd} {
				_ = end.SetReadDeadline(renewed.Add(time.Minute)) // fails if it is closed already
				_, err := end.Read(make([]byte, 1))
				if after := time.Since(renewed); err != io.EOF || after != slotLease {
					t.Errorf("%d renewals: got %v after %v, want the end after %v", renewals, err, after, slotLease)
				}
			}
		})
	}
}
