package standby

import (
	"cmp"
	"slices"

	"github.com/joulecloud/joule/settlement/wire"
)

// Member is the state of a pool member that heartbeats report.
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

	Status   string // what its task says of itself, for people
	Progress uint64 // how far its task has come
	NextMemo string // what its task wants the pool's memo to be; "": as it is
	Memo     Memo   // the newest that a server has sent
	// DrainsFirst: when its slot is asked for, its term goes on until ReleaseSlot. Heartbeats don't say this.
	DrainsFirst bool
}

// Memo is a version of the text that a pool's holders keep on the servers.
type Memo struct {
	Version uint64
	Text    string
}

// Directives are the leader's instructions to a member, apart from its epoch.
type Directives struct {
	Asked         uint32 // an epoch that it is asked to give up, and hasn't yet
	Unhurried     bool   // nobody waits for its requests to end then
	Stays         uint64 // how often it was told to go on though it is leaving
	Unwanted      bool   // Nomad is to stop its allocation
	OvertimeEpoch uint32 // the last that it was granted
}

// Beat is a heartbeat about to be sent.
type Beat struct {
	Session uint64 // identifies a session within this process; never reused
	Number  uint64 // grows within the session
	At      int64
	Term    int64 // that it asks for, in ns
}

// Ack is a server's acknowledgement of a heartbeat.
type Ack struct {
	Session, Number uint64
	Server          string // who acknowledges
	// List identifies the list of servers by which the sender counts majorities, and Servers is
	// its length; 0: the acknowledgement doesn't count.
	List    uint64
	Servers uint32
	Places  []Place
}

// Terms tracks the terms of a host's pool members. It isn't safe for concurrent use.
type Terms struct {
	members  map[wire.LeaseID]*member
	sessions map[uint64][]sentBeat // heartbeats without an acknowledgement, in order
	snapshot []Member              // the members for the next heartbeat; nil: must be rebuilt
	gaps     gaps
	links    map[uint64]*link // by session
}

type member struct {
	Member
	acks       map[uint64]*acks // of the epoch that it claims, by the list of servers
	priorUntil int64            // the end of its term under an earlier epoch
	quit       uint32           // see State
	free       bool             // see State
	directives Directives
}

// acks records until when each server of a list has granted an epoch.
type acks struct {
	servers uint32
	until   map[string]int64
}

// sentBeat is a heartbeat that awaits its acknowledgement.
type sentBeat struct {
	number uint64
	at     int64
	until  int64    // the end of the term that it asks for
	claims []Member // nil once that term has expired
}

// New returns the terms of a host without members.
func New() *Terms {
	return &Terms{members: map[wire.LeaseID]*member{}, sessions: map[uint64][]sentBeat{}, links: map[uint64]*link{}}
}

// Join adds a member. until is the end of the term that an earlier process had for its
// epoch, or 0.
func (t *Terms) Join(m Member, until int64) {
	t.members[m.Lease] = &member{Member: m, priorUntil: until}
	t.snapshot = nil
}

// Leave forgets a member whose task has ended.
func (t *Terms) Leave(lease wire.LeaseID) {
	delete(t.members, lease)
	t.snapshot = nil
}

// Update sets the state that heartbeats report for a member, except its epochs.
func (t *Terms) Update(next Member) (changed bool) {
	m := t.members[next.Lease]
	if m == nil {
		return false
	}
	next.Epoch, next.GivenUp = m.Epoch, m.GivenUp
	if next == m.Member {
		return false
	}
	m.Member = next
	t.snapshot = nil
	return true
}

// Send records an outgoing heartbeat and returns the members to put in it.
func (t *Terms) Send(b Beat) []Member {
	if t.snapshot == nil {
		t.snapshot = make([]Member, 0, len(t.members))
		for _, m := range t.members {
			t.snapshot = append(t.snapshot, m.Member)
		}
		slices.SortFunc(t.snapshot, func(a, b Member) int { return cmp.Compare(a.Lease, b.Lease) })
	}
	t.gaps.beat(b.At, len(t.snapshot) > 0)
	if len(t.snapshot) > 0 {
		// The acknowledgement of an expired heartbeat grants nothing, but still tells the round trip.
		kept := slices.DeleteFunc(t.sessions[b.Session], func(s sentBeat) bool { return s.at+TermMax <= b.At })
		for i := range kept {
			if kept[i].until <= b.At {
				kept[i].claims = nil
			}
		}
		t.sessions[b.Session] = append(kept, sentBeat{b.Number, b.At, b.At + b.Term, t.snapshot})
	}
	return t.snapshot
}

// End forgets a session: nobody will acknowledge its heartbeats.
func (t *Terms) End(session uint64) {
	delete(t.sessions, session)
	delete(t.links, session)
	if len(t.sessions) == 0 {
		t.gaps.last = 0 // time without any server isn't a gap of the host's making
	}
}

// ApplyAck applies an acknowledgement. It returns the members whose state has changed, not
// counting the renewal of a running term.
func (t *Terms) ApplyAck(a Ack, now int64) (changed []wire.LeaseID) {
	beats := t.sessions[a.Session]
	i, ok := slices.BinarySearchFunc(beats, a.Number, func(s sentBeat, n uint64) int { return cmp.Compare(s.number, n) })
	var beat sentBeat
	if ok {
		beat = beats[i]
		t.sessions[a.Session] = slices.Delete(beats, 0, i+1) // a server answers in order
		if t.links[a.Session] == nil {
			t.links[a.Session] = &link{}
		}
		t.links[a.Session].acknowledged(max(now-beat.at, 0), a.Servers)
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
		needsAction := false
		if claimed != 0 && claimed == m.Epoch {
			if p.Renewed && p.Epoch == claimed && a.Servers > 0 && m.quit == 0 {
				before := m.until()
				m.recordGrant(a, beat.until)
				needsAction = before <= now && m.until() > now
			} else if p.Taken && m.until() <= now {
				// Taken within the term is stale, since no other member can have the slot yet.
				needsAction = m.markQuit(m.Epoch)
			}
		}
		if t.applyPlace(m, p) || needsAction {
			changed = append(changed, p.Lease)
		}
	}
	return changed
}

// recordGrant notes until when a server lets the member run under the epoch that it claims.
func (m *member) recordGrant(a Ack, until int64) {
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
			grants := uint32(0) // so many servers let it run until then
			for _, other := range l.until {
				if other >= end {
					grants++
				}
			}
			if 2*grants > l.servers {
				latest = max(latest, end)
			}
		}
	}
	return latest
}

// State is a member's current state.
type State struct {
	Member
	Directives
	// Until is the end of its term under the epoch that it claims; 0: it has had none.
	Until int64
	// MayRun is the same, or the end of a term that it has under an earlier epoch.
	MayRun int64
	// Quit is an epoch that it is to give up: GaveUp follows once that is on disk.
	Quit uint32
	// Free: it is leaving, and nobody waits for its slot: another has it, or nobody can.
	Free bool
}

// State returns a member's state, or the zero value if the lease isn't a member.
func (t *Terms) State(lease wire.LeaseID) State {
	m := t.members[lease]
	if m == nil {
		return State{}
	}
	until := m.until()
	return State{Member: m.Member, Directives: m.directives, Until: until, MayRun: max(until, m.priorUntil), Quit: m.quit, Free: m.free}
}
