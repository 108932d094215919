package server

import (
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// process is one run of a host's daemon.
type process struct{ incarnation, boot [16]byte }

// outlivedMax bounds what is remembered of a host's earlier processes.
const outlivedMax = 16

// twin reports whether a new session comes from a second machine with the same key, usually
// a cloned disk. That is so if the old session was heard a moment ago (lively), and the new
// one has another boot id or is a process that was already replaced once. The caller holds
// mu.
func (ss *sessions) twin(old, s *session, lively bool) bool {
	switch {
	case !lively || s.process.incarnation == old.process.incarnation:
		return false
	case s.process.boot != old.process.boot:
		return true
	}
	return slices.Contains(ss.outlived[s.host.ID], s.process.incarnation)
}

// outlive records that the process of the old session was replaced, for twin. The caller
// holds mu.
func (ss *sessions) outlive(old, s *session) {
	if s.process.incarnation == old.process.incarnation {
		return
	}
	past := append(ss.outlived[s.host.ID], old.process.incarnation)
	ss.outlived[s.host.ID] = past[max(len(past)-outlivedMax, 0):]
}

// errTwin refuses the second of two machines that speak as one host.
func errTwin(h ledger.Host) error {
	return refuse(joulev1.ErrorReason_ERROR_REASON_CONFLICT,
		"another machine speaks as host %s: make a key of its own for the copy (remove host.key from its data_dir, then enrol it under another name)", h.Name)
}

// livelyFor is how long after its last message a session counts as alive.
func livelyFor(heartbeat time.Duration) time.Duration { return 3 * heartbeat }
