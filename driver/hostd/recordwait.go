package hostd

import (
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/settlement/wire"
)

// recordWait is the servers' permission to make no record for a while (rule U8), or only
// provisional ones (rule U9). Each regular record ends it, so a host that hears no server, or an
// old one, makes a regular record at every checkpoint.
type recordWait struct {
	since       atomic.Int64 // the last regular record, in ns of CLOCK_MONOTONIC
	allowed     atomic.Int64 // ns
	provisional atomic.Int64 // ns
}

func (w *recordWait) restart() {
	w.allowed.Store(0)
	w.provisional.Store(0)
	w.since.Store(machine.Mono())
}

// lasts reports whether a record that is made after d is still in time.
func (w *recordWait) lasts(d time.Duration) bool {
	return machine.Mono()+int64(d) < w.since.Load()+w.allowed.Load()
}

// allowsProvisional reports whether a regular record that is made after d is still in time, given
// a provisional one now.
func (w *recordWait) allowsProvisional(d time.Duration) bool {
	return machine.Mono()+int64(d) < w.since.Load()+w.provisional.Load()
}

// allowWaits hands the servers' permission to the tasks.
func (d *daemon) allowWaits(outcomes []session.Outcome) {
	if d.cfg.RecordAlways {
		return
	}
	latest := make(map[wire.LeaseID]session.Outcome, len(outcomes))
	for _, o := range outcomes {
		latest[o.Lease] = o
	}
	for _, t := range d.list() {
		if o, ok := latest[t.lease()]; ok {
			t.recordWait.allowed.Store(int64(min(o.Wait, checkpointMax)))
			t.recordWait.provisional.Store(int64(min(o.Provisional, checkpointMax)))
		}
	}
}

// sendProvisional sends a checkpoint's provisional records, once the spool has numbered them.
func (d *daemon) sendProvisional(stored []*wire.Record) {
	if len(stored) == 0 {
		return
	}
	records := make([]wire.Record, len(stored))
	for i, r := range stored {
		records[i] = *r
	}
	d.sessions.SendProvisional(records)
}
