package server

import (
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// allowDelays tells the host how long each record's lease needs no other record (rule U8), and
// how long provisional records are enough (rule U9). A list of zeros is left out.
func (s *sessionServer) allowDelays(ack *joulev1.BatchAck, results []ledger.RecordResult) {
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
	_ = s.node.ReadHere(func(l *ledger.Ledger) { // without an answer the host keeps its usual pace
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
	})
}
