package server

import (
	"context"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/wire"
)

// catchUpMax is the longest that an acknowledgement waits for this server's ledger.
const catchUpMax = 500 * time.Millisecond

// allowDelays tells the host how long each record's lease needs no other record (rule U8), and
// how long provisional records are enough (rule U9). A list of zeros is left out.
func (s *sessionServer) allowDelays(ctx context.Context, ack *joulev1.BatchAck, batch []byte, results []ledger.RecordResult) {
	if len(results) == 0 || len(results) == 1 && endsLease(batch) {
		return // a host's next batch shouldn't wait for nothing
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

// endsLease reports whether a batch's first record is its lease's last.
func endsLease(batch []byte) bool {
	var decoded ledger.UsageBatch
	return wire.DecodeBatch(batch, &decoded) == nil && len(decoded.Records) > 0 && decoded.Records[0].Final
}
