package server_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

func TestU8_AcknowledgementSaysHowLongToWait(t *testing.T) {
	var ahead atomic.Int64
	ahead.Store(int64(time.Until(time.Now().Truncate(24 * time.Hour)))) // midnight
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}},
		clock: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }}
	f.open()
	t.Cleanup(f.close)
	f.world()
	lease := ledger.LeaseID(f.openLease().LeaseId)
	s, err := f.connect("h1", "crowd", f.key)
	f.ok(err)
	ahead.Add(int64(3 * time.Hour))
	for i, step := range []struct {
		wallMs uint64
		want   []uint32
	}{{2000, nil}, {10_000_000, []uint32{9500}}} {
		batch := s.batch(ledger.Record{Lease: lease, Seq: uint64(1 + 2*i), Epoch: 1, Known: ledger.KnownAll, Active: ledger.Totals{WallMs: step.wallMs}})
		if ack := s.send(batch, s.sign(batch)); !slices.Equal(ack.WaitMs, step.want) {
			t.Errorf("after %d ms: got %v, want the waits %v", step.wallMs, ack, step.want)
		}
	}
}
