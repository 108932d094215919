package server_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/wire"
)

// youngLease is a lease that opened ten minutes ago, just after midnight, with its host's session.
type youngLease struct {
	*session
	id ledger.LeaseID
}

func startYoungLease(t *testing.T, heartbeat time.Duration, behind func(*node.Node) server.Node) youngLease {
	var ahead atomic.Int64
	ahead.Store(int64(time.Until(time.Now().Truncate(24 * time.Hour))))
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}, behind: behind,
		clock:     func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) },
		configure: func(cfg *server.Config) { cfg.Heartbeat = heartbeat }}
	f.open()
	t.Cleanup(f.close)
	f.world()
	id := ledger.LeaseID(f.openLease().LeaseId)
	s, err := f.connect("h1", "crowd", f.key)
	f.ok(err)
	ahead.Add(int64(10 * time.Minute))
	return youngLease{s, id}
}

// record returns a batch with the lease's totals after seq checkpoints.
func (y youngLease) record(seq uint64) []byte {
	return y.batch(ledger.Record{Lease: y.id, Seq: seq, Epoch: 1, Known: ledger.KnownAll, Active: ledger.Totals{WallMs: 2000 * seq}})
}

func (y youngLease) sendProvisional(batch, signature []byte) {
	y.f.t.Helper()
	message := &joulev1.SessionUp_ProvisionalBatch{ProvisionalBatch: &joulev1.UsageBatch{Batch: batch, Signature: signature}}
	y.f.ok(y.stream.Send(&joulev1.SessionUp{Message: message}))
}

// ping returns once the server has handled everything that was sent before.
func (y youngLease) ping() {
	y.f.t.Helper()
	y.f.ok(y.stream.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Heartbeat{Heartbeat: &joulev1.Heartbeat{Number: 1}}}))
	for {
		m, err := y.stream.Receive()
		y.f.ok(err)
		if m.GetHeartbeatAck() != nil {
			return
		}
	}
}

func (y youngLease) lastSeq() (seq uint64) {
	y.f.ok(y.f.node.ReadHere(func(l *ledger.Ledger) {
		lease, _ := l.Lease(y.id)
		seq = lease.LastSeq
	}))
	return seq
}

// awaitSeq waits until the ledger has a record, and fails unless the first one is want.
func (y youngLease) awaitSeq(want uint64) {
	y.f.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for y.lastSeq() == 0 && time.Now().Before(deadline) {
		time.Sleep(10 * time.Millisecond)
	}
	if got := y.lastSeq(); got != want {
		y.f.t.Errorf("the ledger has record %d, want %d", got, want)
	}
}

func TestU9_AcknowledgementAllowsFourCheckpoints(t *testing.T) {
	y := startYoungLease(t, time.Hour, nil)
	batch := y.record(100)
	ack := y.send(batch, y.sign(batch))
	if len(ack.ProvisionalMs) != 1 || ack.ProvisionalMs[0] != 9000 || ack.WaitMs != nil {
		t.Errorf("got %v, want provisional records for 9 s and no wait", ack)
	}
}

// The server keeps trying until the record is committed.
func TestU9_UnreachableHostIsPaidForItsLastRecord(t *testing.T) {
	y := startYoungLease(t, 10*time.Millisecond, func(n *node.Node) server.Node { return &failingNode{Node: n} })
	batch := y.record(12)
	y.sendProvisional(batch, y.sign(batch))
	y.f.ok(y.stream.CloseRequest())
	y.awaitSeq(12)
	const nusdPerMs = 100
	if got := y.f.charged(uint64(y.id)); got != 24_000*nusdPerMs {
		t.Errorf("charged %d nUSD for 24 s, want %d", got, 24_000*nusdPerMs)
	}
}

// failingNode refuses the first usage batches, as a server without a leader does.
type failingNode struct {
	*node.Node
	failures atomic.Int32
}

func (n *failingNode) Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error) {
	_, isBatch := env.Command.(*wire.SignedBatch)
	if isBatch && n.failures.Add(1) <= 3 {
		return ledger.Result{}, context.DeadlineExceeded
	}
	return n.Node.Submit(ctx, env)
}

// A connected host's records stay out of the journal until an operator closes the lease. Then the
// latest one that is genuine and of a possible size counts.
func TestU9_ClosingALeaseCommitsItsLatestGenuineRecord(t *testing.T) {
	for name, sendLast := range map[string]func(youngLease){
		"honest": func(youngLease) {},
		"forged": func(y youngLease) { y.sendProvisional(y.record(200), y.f.signBy(y.record(200))) },
		"more records than leases": func(y youngLease) {
			record := ledger.Record{Lease: y.id, Seq: 200, Epoch: 1, Known: ledger.KnownAll}
			batch := y.batch(slices.Repeat([]ledger.Record{record}, 10)...)
			y.sendProvisional(batch, y.sign(batch))
		},
	} {
		t.Run(name, func(t *testing.T) {
			y := startYoungLease(t, time.Hour, nil)
			for _, seq := range []uint64{10, 11, 12} {
				y.sendProvisional(y.record(seq), y.sign(y.record(seq)))
			}
			sendLast(y)
			y.ping()
			if seq := y.lastSeq(); seq != 0 {
				t.Errorf("record %d was committed while the host was connected", seq)
			}
			_, err := y.f.api.CloseLease(t.Context(), &joulev1.CloseLeaseRequest{Key: "close", LeaseId: uint64(y.id)})
			y.f.ok(err)
			y.awaitSeq(12)
		})
	}
}
