package server

import (
	"context"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/wire"
)

// catchUpMax is the longest that an acknowledgement waits for this server's ledger.
const catchUpMax = time.Second

// allowDelays tells the host how long each record's lease needs no other record (rule U8), and
// how long provisional records are enough (rule U9). A list of zeros is left out.
func (s *sessionServer) allowDelays(ctx context.Context, ack *joulev1.BatchAck, batch []byte, results []ledger.RecordResult) {
	if !worthCatchingUp(batch, results) {
		return
	}
	// A follower has the leader's results before it has applied the batch itself, so it catches up first.
	ctx, cancel := context.WithTimeout(node.WithConsistency(ctx, node.Leader), catchUpMax)
	defer cancel()
	provisionalMaxMs := uint32(s.provisionalPeriod().Milliseconds())
	set := func(list *[]uint32, i int, ms uint32) {
		if ms == 0 {
			return
		}
		if *list == nil {
			*list = make([]uint32, len(results))
		}
		(*list)[i] = ms
	}
	_ = s.node.Read(ctx, func(l *ledger.Ledger) error { // without an answer the host keeps its usual pace
		for i, r := range results {
			if r.Status != ledger.RecordAccepted {
				continue
			}
			waitMs := l.RecordWaitMs(r.Lease, r.Seq)
			set(&ack.WaitMs, i, waitMs)
			// The host couldn't use the permission for more leases, and each one costs CPU time here.
			if waitMs < provisionalMaxMs && i < wire.ProvisionalRecordsMax {
				set(&ack.ProvisionalMs, i, min(l.ProvisionalMs(r.Lease, r.Seq), provisionalMaxMs))
			}
		}
		return nil
	})
}

// worthCatchingUp reports whether a batch's acknowledgement may wait for this server's ledger. The
// host's next batch waits too, and so does the command to stop a task.
func worthCatchingUp(batch []byte, results []ledger.RecordResult) bool {
	accepted := func(r ledger.RecordResult) bool { return r.Status == ledger.RecordAccepted }
	stops := func(r ledger.RecordResult) bool { return r.Stop != ledger.CloseNone }
	if !slices.ContainsFunc(results, accepted) || slices.ContainsFunc(results, stops) {
		return false
	}
	if len(results) > 1 {
		return true // a final record comes in a batch of its own
	}
	var decoded ledger.UsageBatch
	return wire.DecodeBatch(batch, &decoded) == nil && !decoded.Records[0].Final
}
