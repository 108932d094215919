package pgrules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/dbstatus"
)

// Outcome is how a question to the primary has ended.
type Outcome int

// The outcomes.
const (
	Answered         Outcome = iota
	Unreachable              // there may be no primary
	BucketUnreadable         // as Unreachable, and the bucket can't be read either
	WrongPassword
)

// Answer is the result of one question to the primary.
type Answer struct {
	Outcome Outcome
	Error   string

	Version   int   // PostgreSQL's major version
	Flushed   int64 // the end of its WAL
	Connected bool  // this copy streams from it

	// Archive names the end of the bucket's WAL, if the primary is unreachable and the bucket has a backup.
	Archive string
}

// silence is a time without any sign of a primary. A primary that this member can't reach may still work, but then
// its archive grows, or the memo changes.
type silence struct {
	sinceMs int64
	archive string
	copies  []string
}

// Hear records the answer to a question that was asked after the last action.
func (m *Member) Hear(f Facts, a Answer) {
	m.answer = &a
	m.unreadable++
	if a.Outcome != BucketUnreadable {
		m.unreadable = 0
	}
	switch {
	case a.Outcome != Unreachable || a.Archive == "":
		m.silence = nil
	case m.silence == nil || m.silence.archive != a.Archive || !slices.Equal(m.silence.copies, f.Memo.Copies):
		m.silence = &silence{sinceMs: f.UptimeMs, archive: a.Archive, copies: f.Memo.Copies}
	}
	if a.Outcome != Answered {
		m.misses = 0
		return
	}
	if f.Server == Running {
		m.lag = fmt.Sprintf("it was last seen %d KiB behind", (max(a.Flushed-f.Replayed, 0)+1023)/1024)
	}
	if a.Connected || f.Replayed != m.missedAt {
		m.misses = 0
		m.missedAt = f.Replayed
		return
	}
	m.misses++
}

func (m *Member) hasPrimary() bool { return m.answer != nil && m.answer.Outcome == Answered }

func (m *Member) mayRestore(f Facts) bool {
	if m.silence == nil || !slices.Equal(m.silence.copies, f.Memo.Copies) {
		return false
	}
	return f.WasSealed() || f.UptimeMs-m.silence.sinceMs >= m.RestoreAfterMs
}

// SilentSinceMs returns the uptime at which the member missed the primary. It is valid for the action Restore.
func (m *Member) SilentSinceMs() int64 { return m.silence.sinceMs }

// explainSilence reports why the primary hasn't answered, once it has been asked.
func (m *Member) explainSilence(f Facts) {
	switch {
	case m.answer == nil:
	case m.answer.Outcome == WrongPassword:
		m.say(dbstatus.Failed, "the primary refuses the replication password: put a new replication_password into the job's variables")
	case f.Listed():
		m.say(dbstatus.Standby, "standby, can take over; the primary doesn't answer")
	case f.Memo.Lineage == "":
		m.say(dbstatus.Joining, "waiting for the first primary")
	case m.unreadable > failuresQuiet:
		m.say(dbstatus.Failed, "no primary, and the bucket can't be read: %s", m.answer.Error)
	case m.silence != nil:
		m.say(dbstatus.Behind, "no primary: the backup is restored unless one returns within %d s", m.RestoreAfterMs/1000)
	default:
		m.say(dbstatus.Behind, "can't take over: %s; copies with every commit: %s; the primary: %s", m.lag, strings.Join(f.Memo.Copies, " "), m.answer.Error)
	}
}
