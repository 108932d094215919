package relay

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/tunnel"
)

// At a start and at a thaw, hostd reports a task's epoch first, and then that it runs.
func TestAStreamWaitsUntilItsTaskRuns(t *testing.T) {
	standby := hostapi.ServedTask{Lease: 1, Past: 1, Dir: t.TempDir()}
	hasEpoch := standby
	hasEpoch.Epoch = 2
	runs := hasEpoch
	runs.Runs = true
	gaveUp := standby
	gaveUp.Past = 2
	drains := hasEpoch
	drains.Draining = true
	unknownTerm := runs
	unknownTerm.Strict, unknownTerm.Dir = true, standby.Dir+"/missing"

	const step = 10 * time.Millisecond
	type update []hostapi.ServedTask
	for _, c := range []struct {
		name    string
		updates []update // the stream comes after the first
		refusal tunnel.Reason
		wait    time.Duration
	}{
		{name: "start", updates: []update{{hasEpoch}, {runs}}, wait: step},
		{name: "thaw", updates: []update{{standby}, {hasEpoch}, {runs}}, wait: 2 * step},
		{"never runs", []update{{hasEpoch}}, tunnel.NotRunning, slotWait},
		{"never gets the epoch", []update{{standby}}, tunnel.NotHolder, slotWait},
		{"gives the epoch up", []update{{hasEpoch}, {gaveUp}}, tunnel.NotHolder, step},
		{"drains", []update{{drains}}, tunnel.ShuttingDown, 0},
		{"its slot lease can't be read", []update{{unknownTerm}}, tunnel.NotHolder, 0},
		{"ends", []update{{hasEpoch}, {}}, tunnel.NoService, step},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ts := newTasks(slog.New(slog.DiscardHandler))
				ts.replace(c.updates[0])
				for i, next := range c.updates[1:] {
					timer := time.AfterFunc(time.Duration(i+1)*step, func() { ts.replace(next) })
					defer timer.Stop()
				}

				began := time.Now()
				_, refused := ts.holder(tunnel.Request{Header: tunnel.Header{Lease: 1, Epoch: 2}})
				var refusal tunnel.Reason
				if refused != nil {
					refusal = refused.Reason
				}
				if wait := time.Since(began); refusal != c.refusal || wait != c.wait {
					t.Errorf("got the refusal %q after %v, want %q after %v", refusal, wait, c.refusal, c.wait)
				}
			})
		})
	}
}
