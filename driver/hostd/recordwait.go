package hostd

import (
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/settlement/wire"
)

// recordWait is the servers' leave to make no record for a while (rule U8). Each record ends it,
// so a host that hears no server, or an old one, records at every checkpoint.
type recordWait struct {
	since   atomic.Int64 // the last record, in ns of CLOCK_MONOTONIC
	allowed atomic.Int64 // ns
}

func (w *recordWait) restart() {
	w.allowed.Store(0)
	w.since.Store(machine.Mono())
}

// lasts reports whether a record that is made after d is still in time.
func (w *recordWait) lasts(d time.Duration) bool {
	return machine.Mono()+int64(d) < w.since.Load()+w.allowed.Load()
}

// allowWaits hands the servers' leave to the tasks.
func (d *daemon) allowWaits(outcomes []session.Outcome) {
	if d.cfg.RecordAlways {
		return
	}
	waits := make(map[wire.LeaseID]time.Duration, len(outcomes))
	for _, o := range outcomes {
		waits[o.Lease] = min(o.Wait, checkpointMax)
	}
	for _, t := range d.list() {
		if wait, ok := waits[t.lease()]; ok {
			t.recordWait.allowed.Store(int64(wait))
		}
	}
}
