package server

import "github.com/joulecloud/joule/settlement/ledger"

// recordWaits returns how long each record's lease needs no other; nil if none may wait.
func (s *sessionServer) recordWaits(results []ledger.RecordResult) (waits []uint32) {
	_ = s.node.ReadHere(func(l *ledger.Ledger) { // without an answer the host keeps its usual pace
		for i, r := range results {
			if r.Status != ledger.RecordAccepted {
				continue
			}
			if ms := l.RecordWaitMs(r.Lease, r.Seq); ms > 0 {
				if waits == nil {
					waits = make([]uint32, len(results))
				}
				waits[i] = ms
			}
		}
	})
	return waits
}
