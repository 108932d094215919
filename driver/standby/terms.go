package standby

import (
	"cmp"
	"slices"

	"github.com/joulecloud/joule/settlement/wire"
)

// Member is what heartbeats say of a lease of a pool.
type Member struct {
	Lease   wire.LeaseID
	Epoch   uint32 // that it claims; 0: it stands by
	GivenUp uint32 // the last epoch that it gave up for good, which is on disk
	Ready   bool
	Leaving bool // its task is about to be stopped
	Ended   bool // it never runs again

	Starting bool // it has never been ready, and its time for that isn't over
	Trial    bool // it is of a new version that Nomad hasn't found healthy yet
	Draining bool // it takes no new requests, and finishes those that it has
	Overtime bool // it runs without a slot, and has used up its free time for that
	// DrainsFirst: when its slot is asked for, its term goes on until LetGo. Heartbeats don't say this.
	DrainsFirst bool
}

// Told is what the leader has told a member besides its epoch.
type Told struct {
	Asked         uint32 // an epoch that it is asked to give up, and hasn't yet
	Unhurried     bool   // nobody waits for its requests to end then
	Stays         uint64 // how often it was told to go on though it is leaving
	Unwanted      bool   // Nomad is to stop its allocation
	OvertimeEpoch uint32 // the last that it was granted
}

// Beat is a heartbeat about to be sent.
type Beat struct {
	Session uint64 // one session's, of this process; never used again
	Number  uint64 // grows within the session
	At      int64
	Term    int64 // that it asks for, in ns
}

// Ack is a server's acknowledgement of a heartbeat.
type Ack struct {
	Session, Number uint64
	Server          string // who acknowledges
	// The list of servers that it counts by, and how many are on it; 0: it doesn't count.
	List    uint64
	Servers uint32
	Places  []Place
}

// Terms are those of a host's members. They aren't safe for concurrent use.
type Terms struct {
	members  map[wire.LeaseID]*member
	sessions map[uint64][]sent // heartbeats without an acknowledgement, in order
	said     []Member          // as the next heartbeat has them; nil: to be made anew
	gaps     gaps
}

type member struct {
	Member
	acks map[uint64]*acks // of the epoch that it claims, by the list of servers
	kept int64            // the end of a term under an epoch before that
	quit uint32           // see State
	free bool             // see State
	told Told
}

// acks are how long each server of a list has granted an epoch.
type acks struct {
	servers uint32
	until   map[string]int64
}

// sent is what is kept of a heartbeat.
type sent struct {
	number uint64
	until  int64 // the end of the term that it asks for
	claims []Member
}

// New returns the terms of a host without members.
func New() *Terms {
	return &Terms{members: map[wire.LeaseID]*member{}, sessions: map[uint64][]sent{}}
}

// Join takes a member in. until is the end of a term that an earlier process had for its
// epoch; 0: none is known.
func (t *Terms) Join(m Member, until int64) {
	t.members[m.Lease] = &member{Member: m, kept: until}
	t.said = nil
}

// Leave forgets a member whose task has ended.
func (t *Terms) Leave(lease wire.LeaseID) {
	delete(t.members, lease)
	t.said = nil
}

// Say changes what heartbeats say of a member's task. Its epochs stay as they are.
func (t *Terms) Say(said Member) (changed bool) {
	m := t.members[said.Lease]
	if m == nil {
		return false
	}
	if said.Epoch, said.GivenUp = m.Epoch, m.GivenUp; said == m.Member {
		return false
	}
	m.Member = said
	t.said = nil
	return true
}

// Send notes a heartbeat and returns what it says of the members.
func (t *Terms) Send(b Beat) []Member {
	if t.said == nil {
		t.said = make([]Member, 0, len(t.members))
		for _, m := range t.members {
			t.said = append(t.said, m.Member)
		}
		slices.SortFunc(t.said, func(a, b Member) int { return cmp.Compare(a.Lease, b.Lease) })
	}
	t.gaps.beat(b.At, len(t.said) > 0)
	if len(t.said) > 0 {
		// Of those whose terms are over no acknowledgement is of use any more.
		kept := slices.DeleteFunc(t.sessions[b.Session], func(s sent) bool { return s.until <= b.At })
		t.sessions[b.Session] = append(kept, sent{b.Number, b.At + b.Term, t.said})
	}
	return t.said
}

// End forgets a session: nobody will acknowledge its heartbeats.
func (t *Terms) End(session uint64) {
	delete(t.sessions, session)
	if len(t.sessions) == 0 {
		t.gaps.last = 0 // that there is no server to speak to isn't the host's own gap
	}
}

// Take takes an acknowledgement in. It returns the members for which something has changed
// but for a term that goes on.
func (t *Terms) Take(a Ack, now int64) (changed []wire.LeaseID) {
	beats := t.sessions[a.Session]
	i, ok := slices.BinarySearchFunc(beats, a.Number, func(s sent, n uint64) int { return cmp.Compare(s.number, n) })
	var beat sent
	if ok {
		beat = beats[i]
		t.sessions[a.Session] = slices.Delete(beats, 0, i+1) // a server answers in order
	}
	for _, p := range a.Places {
		m := t.members[p.Lease]
		if m == nil {
			continue
		}
		claimed := uint32(0)
		if at, ok := slices.BinarySearchFunc(beat.claims, p.Lease, func(c Member, l wire.LeaseID) int { return cmp.Compare(c.Lease, l) }); ok {
			claimed = beat.claims[at].Epoch
		}
		asks := false
		if claimed != 0 && claimed == m.Epoch {
			if p.Renewed && p.Epoch == claimed && a.Servers > 0 && m.quit == 0 {
				before := m.until()
				m.granted(a, beat.until)
				asks = before <= now && m.until() > now
			} else if p.Taken && m.until() <= now {
				// Whoever says so within the term is behind: nobody can have it yet.
				asks = m.leave(m.Epoch)
			}
		}
		if t.heed(m, p) || asks {
			changed = append(changed, p.Lease)
		}
	}
	return changed
}

// granted notes until when a server lets the member run under the epoch that it claims.
func (m *member) granted(a Ack, until int64) {
	if m.acks == nil {
		m.acks = map[uint64]*acks{}
	}
	l := m.acks[a.List]
	if l == nil {
		l = &acks{until: map[string]int64{}}
		m.acks[a.List] = l
	}
	l.servers = max(l.servers, a.Servers)
	l.until[a.Server] = max(l.until[a.Server], until)
}

// until is the end of the member's term under the epoch that it claims; 0: it has had none.
func (m *member) until() int64 {
	latest := int64(0)
	for _, l := range m.acks {
		for _, end := range l.until {
			let := uint32(0) // so many servers let it run until then
			for _, other := range l.until {
				if other >= end {
					let++
				}
			}
			if 2*let > l.servers {
				latest = max(latest, end)
			}
		}
	}
	return latest
}

// State is how a member stands.
type State struct {
	Member
	Told
	// Until is the end of its term under the epoch that it claims; 0: it has had none.
	Until int64
	// MayRun is the same, or the end of a term that it has under an earlier epoch.
	MayRun int64
	// Quit is an epoch that it is to give up: GaveUp follows once that is on disk.
	Quit uint32
	// Free: it is leaving, and nobody waits for its slot: another has it, or nobody can.
	Free bool
}

// State returns how a member stands; the zero value: it is none.
func (t *Terms) State(lease wire.LeaseID) State {
	m := t.members[lease]
	if m == nil {
		return State{}
	}
	until := m.until()
	return State{Member: m.Member, Told: m.told, Until: until, MayRun: max(until, m.kept), Quit: m.quit, Free: m.free}
}
