// Package pgrules makes the decisions of a PostgreSQL database's members, without any I/O. The supervisor,
// driver/internal/pgmember, observes the facts and carries the decisions out.
//
// Every member starts as a standby. One becomes the primary only if it has the pool's slot and the pool's memo lists
// its copy of the data. The primary keeps one rule: no commit is acknowledged before every listed copy has it.
package pgrules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/dbstatus"
)

// Memo is the pool's metadata. Its text is "LINEAGE PRIMARY STANDBY...".
type Memo struct {
	Lineage string   // names the history of the data. A restore or a forced takeover begins a new one
	Copies  []string // those with every commit, the primary's first
}

// ParseMemo reads a memo. That of another generation was left by a destroyed database, and counts as empty.
func ParseMemo(text, generation string) Memo {
	words := strings.Fields(text)
	if len(words) == 0 || !strings.HasPrefix(words[0], generation) {
		return Memo{}
	}
	return Memo{Lineage: words[0], Copies: words[1:]}
}

func (m Memo) String() string { return m.Lineage + " " + strings.Join(m.Copies, " ") }

// Standbys returns the listed copies other than the primary's.
func (m Memo) Standbys() []string { return m.Copies[min(1, len(m.Copies)):] }

// ServerState is the state of a member's own PostgreSQL server.
type ServerState int

// The states of a server.
const (
	Stopped  ServerState = iota
	Starting             // it accepts no connection yet
	Running
)

// Facts are what a member observes of itself and its pool.
type Facts struct {
	UptimeMs int64
	HasSlot  bool
	Memo     Memo     // read after the slot, so that a slot holder has the newest
	TakeOver string   // a copy that the customer has told to take over
	Sealed   []string // copies whose every commit `joule db stop` has put into the bucket

	Copy        string // changes before the data is rewound or replaced, so that no memo lists it by mistake
	Lineage     string // of the data; "": there is none
	DataVersion int    // PostgreSQL's major version

	Server             ServerState
	Outdated           bool // the server needs a restart for its settings
	Streaming          bool
	Received, Replayed int64 // positions in the WAL
}

// Listed reports whether this copy has every acknowledged commit.
func (f Facts) Listed() bool { return f.Lineage != "" && slices.Contains(f.Memo.Copies, f.Copy) }

// FirstStandbys returns the copies that commits wait for right after this copy's promotion.
func (f Facts) FirstStandbys() []string {
	if !f.Listed() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(f.Memo.Standbys()), func(name string) bool { return name == f.Copy })
}

// WasSealed reports whether the bucket has every acknowledged commit.
func (f Facts) WasSealed() bool {
	return slices.ContainsFunc(f.Memo.Copies, func(name string) bool { return slices.Contains(f.Sealed, name) })
}

// Action is a member's next step.
type Action int

// The actions.
const (
	Wait    Action = iota
	Create         // make the first copy: empty, or from backups or a dump
	Restore        // replace the data with the backup
	Clone          // replace the data with a copy of the primary's
	Rewind         // undo the WAL that the primary never got
	Start          // start the server as a standby
	Stop           // stop the server
	Promote        // become the primary. From then on, Quorum decides
)

// Decision is an action, and what the member reports meanwhile.
type Decision struct {
	Action     Action
	Ready      bool  // it may be given the slot
	Progress   int64 // the ready member with the highest value gets the slot, so that the others needn't rewind
	Role, Text string
}

const (
	headStartMs = 15_000 // for the first slot holder of a new database, before others offer to be its primary

	// A standby that the primary finds disconnected so many times in a row can't follow it.
	missesUnlisted = 5
	missesListed   = 20
	missesRewound  = 60 // a rewound copy opens only after it has streamed, and the WAL that it needs may be gone

	failuresQuiet = 2 // failures in a row that raise no alert
)

// Member is the state machine of a member until it becomes the primary.
type Member struct {
	ImageVersion   int   // PostgreSQL's major version
	RestoreAfterMs int64 // without a primary
	Disk           Disk

	ready      bool
	role, text string

	answer  *Answer  // the latest since the last action
	silence *silence // nil: there is a primary, or no backup to restore
	lag     string   // why this copy can't take over

	unreadable int // answers in a row without a readable bucket

	misses   int
	missedAt int64 // the replayed position during those misses

	restored bool // it has the backup's data, which no other copy is ahead of
	fresh    bool // its data is new, and hasn't started yet
	rewound  bool // and hasn't been listed since
	broken   bool // its data can't start or follow

	failures  int
	retryAtMs int64
}

// Decide returns the next step. After any step but Wait, the caller reports Done or Failed.
func (m *Member) Decide(f Facts) Decision {
	if m.role == "" {
		m.say(dbstatus.Joining, "looking for the primary")
		m.lag = cmp.Or(m.lag, "it may lack commits")
	}
	action := m.next(f)
	d := Decision{Action: action, Ready: m.ready, Role: m.role, Text: m.text}
	if m.mayLead(f) {
		d.Progress = f.Received
	}
	return d
}

func (m *Member) say(role, format string, args ...any) {
	m.role = role
	m.text = fmt.Sprintf(format, args...)
}

// mayLead reports whether this member may become the primary without losing a commit, or with the customer's consent.
func (m *Member) mayLead(f Facts) bool {
	if f.Memo.Lineage == "" {
		return f.HasSlot || f.UptimeMs > headStartMs
	}
	return f.Listed() || f.TakeOver == f.Copy || m.restored
}

func (m *Member) next(f Facts) Action {
	mayLead := m.mayLead(f)
	mayRestore := !mayLead && m.mayRestore(f)
	// While its server starts, a member stays as ready as it was: the first primary must keep its slot.
	starting := f.Lineage != "" && f.Server != Running
	m.ready = mayRestore || mayLead && (m.ready || !starting)

	switch {
	case f.HasSlot && mayRestore:
		m.say(dbstatus.Restoring, "restoring the backup")
		return Restore
	case f.HasSlot && mayLead && f.Lineage == "":
		m.say(dbstatus.Joining, "creating the database")
		return Create
	case f.Lineage == "", !mayLead && f.Memo.Lineage != "" && f.Memo.Lineage != f.Lineage:
		return m.clone(f)
	case f.Server == Stopped:
		return m.start(f)
	case f.Server == Starting:
		return m.awaitStart()
	case f.HasSlot && mayLead:
		m.say(dbstatus.Joining, "promoting")
		return Promote
	}
	return m.follow(f)
}

func (m *Member) clone(f Facts) Action {
	if f.Server != Stopped {
		return Stop
	}
	if !m.hasPrimary() {
		m.explainSilence(f)
		return Wait
	}
	m.ready = false
	if f.UptimeMs < m.retryAtMs || !m.checkVersion(m.answer.Version, "the primary") {
		return Wait
	}
	m.say(dbstatus.Joining, "copying the primary")
	return Clone
}

func (m *Member) start(f Facts) Action {
	if !m.checkVersion(f.DataVersion, "its data") {
		return Wait
	}
	replace := m.broken && !m.fresh // another copy helps only if this one isn't fresh
	if replace && m.hasPrimary() {
		return m.clone(f)
	}
	if replace && m.answer == nil || f.UptimeMs < m.retryAtMs {
		return Wait
	}
	if m.role != dbstatus.Failed {
		m.say(dbstatus.Joining, "starting")
	}
	return Start
}

func (m *Member) checkVersion(version int, whose string) bool {
	if version == m.ImageVersion {
		return true
	}
	m.say(dbstatus.Failed, "can't start: the image has PostgreSQL %d, and %s has %d. Use the old image, then joule db upgrade", m.ImageVersion, whose, version)
	return false
}

func (m *Member) awaitStart() Action {
	if m.rewound && m.misses > missesRewound {
		m.broken = true
		return Stop
	}
	return Wait
}

func (m *Member) follow(f Facts) Action {
	// After a restart, a server replays the WAL that it has before it receives more.
	if f.Outdated || f.Received-f.Replayed > m.Disk.BacklogMax() {
		return Stop
	}
	if f.Listed() && f.Streaming {
		m.say(dbstatus.Standby, "synchronous standby, can take over")
		m.lag = "it has missed commits"
		m.misses = 0
		m.rewound = false
		return Wait
	}
	if !m.hasPrimary() {
		m.explainSilence(f)
		return Wait
	}
	limit := missesListed
	if !f.Listed() {
		m.say(dbstatus.Behind, "can't take over yet: %s", m.lag)
		limit = missesUnlisted
	}
	if m.misses < limit {
		return Wait
	}
	m.ready = false
	if m.rewound {
		m.broken = true
		return Stop
	}
	m.say(dbstatus.Joining, "rewinding")
	return Rewind
}

// Done records that an action has succeeded. Start is done when the server accepts connections.
func (m *Member) Done(action Action) {
	m.answer = nil
	m.misses = 0
	switch action {
	case Create, Restore, Clone:
		m.restored = action == Restore
		m.fresh = true
		m.rewound = false
		m.broken = false
		m.failures = 0
	case Rewind:
		m.rewound = true
	case Start:
		m.say(dbstatus.Joining, "starting")
		m.fresh = false
		m.broken = false
		m.failures = 0
	}
}

// Failed records that Start, Clone or Rewind has failed. The failure of another action ends the task.
func (m *Member) Failed(f Facts, action Action, reason string) {
	m.answer = nil
	m.misses = 0
	if action == Rewind { // it leaves the data as it was, or none
		return
	}
	m.failures++
	what := "can't copy the primary"
	if action == Start {
		what = "can't start"
		m.broken = true
	}
	if m.failures <= failuresQuiet && (action == Clone || !m.fresh) {
		m.say(dbstatus.Joining, "%s: %s", what, reason)
		m.retryAtMs = f.UptimeMs + 1000
		return
	}
	m.say(dbstatus.Failed, "%s: %s", what, reason)
	m.retryAtMs = f.UptimeMs + 15_000
	if action == Clone { // each attempt costs the primary's time and the customer's traffic
		rounds := int64(min(m.failures-1, 8))
		m.retryAtMs = f.UptimeMs + rounds*rounds*15_000
	}
}
