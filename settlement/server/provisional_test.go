package server_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/wire"
)

// youngLease is a lease that opened ten minutes ago, just after midnight, with its host's session.
type youngLease struct {
	*session
	id ledger.LeaseID
}

func startYoungLease(t *testing.T, checkpoint time.Duration) youngLease {
	var ahead atomic.Int64
	ahead.Store(int64(time.Until(time.Now().Truncate(24 * time.Hour))))
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}},
		clock:     func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) },
		configure: func(cfg *server.Config) { cfg.Checkpoint = checkpoint }}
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

// ping returns once the server has handled everything that was sent before, or has ended the session.
func (y youngLease) ping() error {
	// If the session has ended, Receive says why.
	_ = y.stream.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Heartbeat{Heartbeat: &joulev1.Heartbeat{Number: 1}}})
	for {
		m, err := y.stream.Receive()
		if err != nil || m.GetHeartbeatAck() != nil {
			return err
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
	y := startYoungLease(t, 2*time.Second)
	batch := y.record(100)
	ack := y.send(batch, y.sign(batch))
	if len(ack.ProvisionalMs) != 1 || ack.ProvisionalMs[0] != 9000 || ack.WaitMs != nil {
		t.Errorf("got %v, want provisional records for 9 s and no wait", ack)
	}
}

func TestU9_LastRecordIsCommittedWhenTheSessionEnds(t *testing.T) {
	y := startYoungLease(t, time.Hour)
	for _, seq := range []uint64{10, 11, 12} {
		batch := y.record(seq)
		y.sendProvisional(batch, y.sign(batch))
	}
	y.f.ok(y.ping())
	if seq := y.lastSeq(); seq != 0 {
		t.Errorf("record %d was committed while the host was connected", seq)
	}
	y.f.ok(y.stream.CloseRequest())
	y.awaitSeq(12)
	const nusdPerMs = 100
	if got := y.f.charged(uint64(y.id)); got != 24_000*nusdPerMs {
		t.Errorf("charged %d nUSD for 24 s, want %d", got, 24_000*nusdPerMs)
	}
}

func TestU9_LastRecordIsCommittedWhenTheHostFallsSilent(t *testing.T) {
	y := startYoungLease(t, 10*time.Millisecond)
	batch := y.record(10)
	y.sendProvisional(batch, y.sign(batch))
	y.awaitSeq(10)
}

func TestU9_ForgedProvisionalRecordMovesNoMoney(t *testing.T) {
	y := startYoungLease(t, time.Hour)
	honest, forged := y.record(10), y.record(200)
	y.sendProvisional(honest, y.sign(honest))
	y.sendProvisional(forged, y.f.signBy(forged))
	y.f.ok(y.stream.CloseRequest())
	y.awaitSeq(10)
}

func TestU9_ProvisionalBatchesAreSmall(t *testing.T) {
	y := startYoungLease(t, time.Hour)
	signature := make([]byte, 64)
	largestHonest := wire.BatchSize(0) + wire.ProvisionalRecordsMax*wire.RecordSizeMax
	y.sendProvisional(make([]byte, largestHonest), signature)
	y.f.ok(y.ping())
	y.sendProvisional(make([]byte, wire.ProvisionalBytesMax), signature)
	if err := y.ping(); err == nil || !strings.Contains(err.Error(), "provisional_batch: at most 32768 bytes") {
		t.Errorf("got %v, want a refusal that names the limit", err)
	}
}
