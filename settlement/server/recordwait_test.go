package server_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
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

// laggingNode is a follower whose ledger lacks the latest commit, except in a read that asks the leader.
type laggingNode struct {
	*node.Node
	before atomic.Pointer[ledger.Ledger]
}

func (f *laggingNode) Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error) {
	if err := f.WithCopy(ctx, f.before.Store); err != nil {
		return ledger.Result{}, err
	}
	return f.Node.Submit(ctx, env)
}

func (f *laggingNode) ReadHere(fn func(*ledger.Ledger)) error {
	if l := f.before.Load(); l != nil && l.LeasesKept() > 0 {
		fn(l)
		return nil
	}
	return f.Node.ReadHere(fn)
}

func TestU9_AFollowerAllowsProvisionalRecords(t *testing.T) {
	y := startYoungLease(t, time.Hour, func(n *node.Node) server.Node { return &laggingNode{Node: n} })
	batch := y.record(30)
	if ack := y.send(batch, y.sign(batch)); !slices.Equal(ack.ProvisionalMs, []uint32{9000}) {
		t.Errorf("got %v, want provisional records for 9 s", ack)
	}
}
