package session

import (
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// SendProvisional sends records to every server, which commits them only if the host becomes
// unreachable (rule U9). Nothing acknowledges them. It takes at most wire.ProvisionalRecordsMax
// records, keeps the slice, and doesn't block.
func (s *Sessions) SendProvisional(records []wire.Record) {
	s.provisional.Store(&records)
	for _, srv := range s.list() {
		nudge(srv.provisional)
	}
}

// sendProvisional sends the latest provisional records, unless the server is too old to know them.
func (st *stream) sendProvisional() error {
	if !st.keepsProvisional {
		return nil
	}
	batch := st.sign(*st.s.provisional.Load())
	return st.bidi.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_ProvisionalBatch{ProvisionalBatch: batch}})
}
