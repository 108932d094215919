package session

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/wire"
)

// serve sends heartbeats and batches and takes what comes down, until the
// session breaks. worked says that the server acknowledged something.
func (st *stream) serve(ctx context.Context) (worked bool, err error) {
	every := st.pace.idle
	tick := time.NewTicker(every)
	defer tick.Stop()
	waited, members := false, false
	beat := func() (err error) {
		members, err = st.sendHeartbeat()
		if next := st.pace.of(members); next != every {
			every = next
			tick.Reset(every)
			st.limitSilence(members)
		}
		return err
	}
	if err := beat(); err != nil {
		return false, err
	}
	for {
		// A nil channel never takes the token: there is nothing to send now.
		var sending chan<- struct{}
		if st.dirty && st.flight == nil && !st.pausing {
			sending = st.s.sending
		}
		select {
		case <-ctx.Done():
			return worked, context.Cause(ctx)
		case m, ok := <-st.down:
			if !ok {
				return worked, st.why(ctx)
			}
			useful, err := st.take(m)
			worked = worked || useful
			if err != nil {
				return worked, err
			}
		case <-tick.C:
			waited = false
			if err := beat(); err != nil {
				return worked, err
			}
		case <-st.srv.beat:
			if st.pace.members == 0 {
				continue // it has no say in what has changed
			}
			tick.Reset(every)
			if err := beat(); err != nil {
				return worked, err
			}
		case <-st.srv.wake:
			st.dirty = true
		case <-st.srv.provisional:
			if err := st.sendProvisional(); err != nil {
				return worked, err
			}
		case <-st.paused.C:
			st.pausing = false
		case <-st.late.C:
			return worked, fmt.Errorf("%s: left a batch without an answer for %v", st.srv.url, st.s.cfg.Silence)
		case sending <- struct{}{}:
			if err := st.sendBatch(); err != nil {
				return worked, err
			}
			// A batch says as well that the host lives: the next heartbeat can wait, once.
			// But it renews no term.
			if st.flight != nil && !waited && !members {
				tick.Reset(every)
				waited = true
			}
		}
	}
}

// limitSilence sets for how long the server may say nothing.
func (st *stream) limitSilence(members bool) {
	limit, beats := st.s.cfg.Silence, time.Duration(4)
	if _, ok := st.bidi.(frameCarrier); ok { // which has no pings
		limit, beats = min(limit, pingedWithin), 3
	}
	if members {
		limit = min(limit, st.s.cfg.SilenceMembers)
	}
	st.limit.Store(int64(max(limit, beats*st.pace.of(members))))
}

// sendHeartbeat says whether the host has members of pools.
func (st *stream) sendHeartbeat() (members bool, err error) {
	st.beat++
	hb := &joulev1.Heartbeat{Number: st.beat, CallerLeaseIds: st.s.host.Callers()}
	if st.pace.members > 0 {
		said, term := st.s.host.Beat(st.id, st.beat, machine.Boot())
		if members = len(said) > 0; members {
			hb.TermMs, hb.Members = uint32(term.Milliseconds()), wireMembers(said)
			if st.deaf(term) {
				return true, nil
			}
		}
	}
	st.s.members.Store(members)
	held := st.s.host.Leases()
	held = held[:min(len(held), wire.HeartbeatLeasesMax)]
	hb.LeaseIds = make([]uint64, len(held))
	for i, id := range held {
		hb.LeaseIds[i] = uint64(id)
	}
	return members, st.bidi.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Heartbeat{Heartbeat: hb}})
}

// sendBatch sends what is pending. The session holds the sending token, and
// keeps it if it sent something.
func (st *stream) sendBatch() error {
	records, err := st.s.host.Pending(batchLimit())
	if err != nil {
		st.s.log.Error("usage records can't be read", "server", st.srv.url, "error", err)
		st.rest()
		<-st.s.sending
		return nil
	}
	if len(records) == 0 {
		st.dirty = false
		<-st.s.sending
		return nil
	}
	records = nextBatch(records)
	st.flight = records
	st.batch++
	st.late.Reset(st.s.cfg.Silence)
	batch := st.sign(records)
	batch.Number = st.batch
	return st.bidi.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_UsageBatch{UsageBatch: batch}})
}

// sign returns the records as a batch with the host's signature.
func (st *stream) sign(records []wire.Record) *joulev1.UsageBatch {
	batch := wire.AppendBatch(make([]byte, 0, wire.BatchSize(len(records))), st.hostID, st.s.cfg.BootID, records)
	return &joulev1.UsageBatch{Batch: batch, Signature: ed25519.Sign(st.s.cfg.Key, wire.BatchSigningBytes(batch))}
}

// release ends the batch under way, if there is one.
func (st *stream) release() {
	if st.flight != nil {
		st.flight = nil
		st.late.Stop()
		<-st.s.sending
	}
}

// rest keeps this session from sending batches for a while, longer each time.
func (st *stream) rest() { st.restAtLeast(0) }

// restAtLeast is rest, for as long as a busy server asks for at the least.
func (st *stream) restAtLeast(least time.Duration) {
	st.pausing = true
	st.paused.Reset(max(jitter(st.pause), min(least, retryAfterMax)))
	st.pause = min(2*st.pause, st.s.cfg.BackoffMax)
}

// retryAfterMax bounds what a server can ask for.
const retryAfterMax = time.Minute

// take handles one message. useful says that it acknowledged something.
func (st *stream) take(m *joulev1.SessionDown) (useful bool, err error) {
	switch m := m.GetMessage().(type) {
	case *joulev1.SessionDown_HeartbeatAck:
		st.unanswered = 0
		st.forwardAck(m.HeartbeatAck)
		if servers := m.HeartbeatAck.GetMembership(); servers != nil {
			st.s.roster.Heard(st.srv.url, servers)
		}
		if said := m.HeartbeatAck.GetStanding(); said != nil { // else it is as before
			now := Standing{Refused: said.GetRefused(), Supplier: said.GetSupplier(), Compact: said.GetCompactRecords(), Bucket: said.GetBucketHost()}
			if p := said.GetOffer(); p != nil {
				prices := p.Vector()
				now.Offer = new(wire.PricesOf(prices))
				copy(now.ExtraOffer[:], prices[dimension.Core:])
			}
			st.s.host.Standing(now)
		}
		return true, nil
	case *joulev1.SessionDown_BatchAck:
		return st.takeBatchAck(m.BatchAck)
	case *joulev1.SessionDown_LeaseCommand:
		st.s.host.Stop(wire.LeaseID(m.LeaseCommand.GetLeaseId()), m.LeaseCommand.GetStop())
		return true, nil
	case *joulev1.SessionDown_Places:
		st.s.host.ApplyPlaces(places(m.Places.GetPlaces()))
		return true, nil
	case *joulev1.SessionDown_Gateways:
		st.s.host.Gateways(st.srv.url, gateways(m.Gateways))
		return true, nil
	case *joulev1.SessionDown_Challenge, *joulev1.SessionDown_Welcome:
		return false, fmt.Errorf("%s: sent %T in the middle of the session", st.srv.url, m)
	}
	// A newer server may say things that this version doesn't know.
	return false, nil
}

func (st *stream) takeBatchAck(ack *joulev1.BatchAck) (useful bool, err error) {
	if st.flight == nil || ack.GetNumber() != st.batch {
		return false, nil // an answer given twice, or to a batch given up
	}
	sent := st.flight
	total := len(sent)
	defer st.release() // only once the records are deleted, or another session would send them again
	if e := ack.GetError(); e != nil {
		st.s.log.Warn("batch turned away, its records will be sent again",
			"server", st.srv.url, "records", total, "reason", e.GetReason(), "error", words(e))
		st.restAtLeast(time.Duration(e.GetRetryAfterMs()) * time.Millisecond)
		return false, nil
	}
	statuses := ack.GetStatuses()
	if len(statuses) != total {
		return false, fmt.Errorf("%s: answered a batch of %d records with %d outcomes", st.srv.url, total, len(statuses))
	}
	settled := make([]Outcome, 0, total)
	for i, status := range statuses {
		// One that says nothing leaves the record to be sent again.
		if status != joulev1.RecordStatus_RECORD_STATUS_UNSPECIFIED {
			o := Outcome{Lease: sent[i].Lease, Seq: sent[i].Seq, Status: status}
			if i < len(ack.GetWaitMs()) {
				o.Wait = time.Duration(ack.GetWaitMs()[i]) * time.Millisecond
			}
			if i < len(ack.GetProvisionalMs()) {
				o.Provisional = time.Duration(ack.GetProvisionalMs()[i]) * time.Millisecond
			}
			settled = append(settled, o)
		}
	}
	if len(settled) == 0 {
		return false, fmt.Errorf("%s: answered a batch of %d records with the outcome of none", st.srv.url, total)
	}
	if err := st.s.host.Settled(settled); err != nil {
		// The records are still there and will be sent again: a repeat.
		st.s.log.Error("acknowledged records can't be deleted", "server", st.srv.url, "records", len(settled), "error", err)
		st.rest()
		return true, nil
	}
	st.pause = st.s.cfg.BackoffMin
	return true, nil
}
