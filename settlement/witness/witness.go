// Package witness records the heartbeats of pools' members on one server. It renews the
// terms of slots' holders, and later tells the leader when its last renewal expires. It
// keeps everything in memory.
//
// A host may run a slot for one term from the sending of a heartbeat that a majority
// acknowledged (driver/standby). To move the slot, the leader suspends it and waits for the
// renewals to expire (leader/failover). The models in leader/failover/model rely on three
// rules here.
//
// An epoch is checked and its renewal recorded under one read lock of the ledger, and so is
// an answer to the leader.
//
// A restarted server has forgotten its renewals, so it assumes the longest term from its
// start.
//
// A server renews nothing until it has caught up with the log (Open).
package witness

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Bounds on the term that a host may ask for.
const (
	TermDefault = 500 * time.Millisecond
	TermMax     = 10 * time.Second
)

// TermLong is the longest supported term, which a round trip of 400 ms needs.
const TermLong = 2 * time.Second

// Member is the state of a pool's lease, as its host reports it.
type Member struct {
	Lease   ledger.LeaseID
	Epoch   uint32 // that it runs under; 0: it stands by
	Ready   bool
	GivenUp uint32 // the latest epoch that it has released for good
	Leaving bool   // it is about to end
	Ended   bool   // it never runs again

	Starting bool // it has never been ready, and its time for that isn't over
	Trial    bool // it is of a new version that Nomad hasn't found healthy yet
	Draining bool // it takes no new requests, and finishes those that it has
	Overtime bool // it runs without a slot, and has used up its free time for that

	Status      string // what its task says of itself, for people
	Progress    uint64 // how far its task has come; the standby with the most gets a slot first
	NextMemo    string // what it asks its pool's memo to become; "": nothing
	MemoVersion uint64 // the last version of that memo that it has
}

// Place is a server's answer to a host about one member.
type Place struct {
	Lease   ledger.LeaseID
	Epoch   uint32 // under which it holds a slot; 0: none
	Renewed bool   // the epoch that it runs under is acknowledged
	GiveUp  bool   // it is to give its slot up
	Taken   bool   // it has lost the slot that it runs
	Alone   bool   // nobody can take its slot
	Foreign bool   // the lease is another host's, or in no pool; not sent to the host

	Stay      bool   // it is leaving, and is to go on until a starting member is ready
	Unhurried bool   // with GiveUp: it may finish its requests first
	Unwanted  bool   // Nomad is to stop its allocation
	Overtime  uint32 // the epoch under which it is paid for running without a slot; 0: it isn't

	Memo ledger.Memo // its pool's, if the member has an older one
}

// Heard is a member's last report to this server.
type Heard struct {
	Member
	Host  ledger.HostID
	At    time.Time
	Since time.Time     // since when it has been ready
	Term  time.Duration // that its host asked for
	// LongSince is since when it has asked for terms above TermLong; zero: it doesn't.
	LongSince time.Time
}

// Late reports whether the member's heartbeat is overdue. Its host may be lost, or only
// slow.
func (h *Heard) Late(now time.Time) bool {
	return now.Sub(h.At) > max(lateAfter, h.Term*3/10)
}

// Silent says whether the member wasn't heard for two of its terms.
func (h *Heard) Silent(now time.Time) bool { return now.Sub(h.At) > 2*max(h.Term, TermDefault) }

// lateAfter is one and a half heartbeats of a host with members.
const lateAfter = 150 * time.Millisecond

// Witness holds one server's renewals and reports. It is safe for concurrent use.
type Witness struct {
	began time.Time

	mu           sync.Mutex
	open         bool
	slots        map[ledger.SlotID]term
	members      map[ledger.LeaseID]Heard
	hosts        map[ledger.HostID]time.Time // when the term that each host last asked for ends
	instructions map[ledger.LeaseID]Place    // see SetInstruction
	swept        time.Time
	recovery     ledger.Skip // the epochs that the ledger's last recovery skipped
	recovered    time.Time   // when that was first seen here

	subscriptions []*Subscription
}

// term is the latest-ending renewal of a slot's last holder, under any epoch. Its task may
// run until then.
type term struct {
	lease ledger.LeaseID
	until time.Time
}

// New returns a witness that acknowledges nothing before Open.
func New() *Witness {
	return &Witness{began: time.Now(), slots: map[ledger.SlotID]term{}, members: map[ledger.LeaseID]Heard{},
		hosts: map[ledger.HostID]time.Time{}, instructions: map[ledger.LeaseID]Place{}}
}

// Open allows renewals. Call it once this server has applied everything committed before
// its start.
func (w *Witness) Open() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open = true
}

// Heartbeat records a host's report of its members, renews the terms of valid holders, and
// returns each member's place. counts is false before Open. The caller holds the ledger's
// read lock.
func (w *Witness) Heartbeat(l *ledger.Ledger, host ledger.HostID, members []Member, asks time.Duration) (places []Place, counts bool) {
	if asks <= 0 {
		asks = TermDefault
	}
	asks = min(asks, TermMax)
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.noteRecovery(l, now)
	places = make([]Place, 0, len(members))
	for _, m := range members {
		at, ok := l.Place(m.Lease)
		if !ok || at.Host != host || at.Pool == 0 {
			places = append(places, Place{Lease: m.Lease, Foreign: ok}) // one that isn't known may be new
			continue
		}
		w.record(host, m, asks, now)
		if at.Closed {
			places = append(places, Place{Lease: m.Lease})
			continue
		}
		p := Place{Lease: m.Lease, Epoch: at.Epoch, Taken: m.Epoch != 0 && at.Epoch == 0 && at.Last >= m.Epoch}
		if at.Epoch == 0 && l.LostEpoch(m.Lease, m.Epoch) {
			p.Taken = !w.recoveredWithin(l, lostEpochMax, now)
		}
		if wish := w.instructions[m.Lease]; wish.Epoch == at.Epoch {
			p.GiveUp, p.Unhurried, p.Alone = wish.GiveUp, wish.Unhurried, wish.Alone
		}
		if at.MemoVersion > m.MemoVersion { // in the same answer as the renewal, so a new holder never runs on an old memo
			pool, _ := l.Pool(at.Pool)
			p.Memo = pool.Memo
		}
		if m.Overtime {
			t, _ := l.Overtime(m.Lease)
			p.Overtime = t.Epoch
		}
		t := w.slots[at.Slot]
		if w.open && !m.Ended && m.Epoch != 0 && m.Epoch == at.Epoch && m.Epoch > m.GivenUp && !at.Suspended && !w.predecessorMayRun(l, t, m.Lease, now) {
			p.Renewed = true
			if until := now.Add(asks); t.lease != m.Lease || until.After(t.until) {
				w.slots[at.Slot] = term{m.Lease, until}
			}
		}
		places = append(places, p)
	}
	w.hosts[host] = now.Add(asks)
	w.sweep(now)
	return places, w.open
}

// predecessorMayRun reports whether a slot's previous holder may still be running:
// settlement closed its lease, and its host may not know yet. In all other moves the old
// holder has released the slot or its term has expired. mu is held.
func (w *Witness) predecessorMayRun(l *ledger.Ledger, t term, next ledger.LeaseID, now time.Time) bool {
	if t.lease == 0 || t.lease == next || now.Sub(t.until) > lingerMax || w.members[t.lease].Ended {
		return false
	}
	before, ok := l.Lease(t.lease)
	return ok && before.Reason != ledger.CloseNone && before.Reason != ledger.CloseFinished && before.Reason != ledger.CloseNotRun
}

// lingerMax is how long a task may run on after its term, by this server's clock.
const lingerMax = 50 * time.Millisecond

// TermLeft returns the rest of the term that a host last asked for. hostd asks for a long
// one before it restarts.
func (w *Witness) TermLeft(host ledger.HostID) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(time.Until(w.hosts[host]), 0)
}

// record stores a member's report, and notifies subscribers if it has changed; mu is held.
func (w *Witness) record(host ledger.HostID, m Member, asks time.Duration, now time.Time) {
	old, known := w.members[m.Lease]
	since := now
	if known && old.Ready && m.Ready {
		since = old.Since
	}
	heard := Heard{Member: m, Host: host, At: now, Since: since, Term: asks}
	if asks > TermLong {
		heard.LongSince = cmp.Or(old.LongSince, now)
	}
	w.members[m.Lease] = heard
	old.Status, old.Progress = m.Status, m.Progress // these change all the time, and nobody waits for them
	if !known || old.Member != m {
		w.notify(m.Lease)
	}
}

// LastReport returns a member's last report; false if there was none within forgetAfter.
func (w *Witness) LastReport(id ledger.LeaseID) (Heard, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	h, ok := w.members[id]
	return h, ok
}

// Reports returns the last report of every member heard within forgetAfter, in no order.
func (w *Witness) Reports() []Heard {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Values(w.members))
}

// SetInstruction stores p as the leader's instruction (GiveUp, Alone) for the member with the
// lease p.Lease. The witness repeats it in every answer to that member's heartbeats. Epoch 0
// removes the instruction.
func (w *Witness) SetInstruction(p Place) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.Epoch == 0 {
		delete(w.instructions, p.Lease)
		return
	}
	w.instructions[p.Lease] = p
}

// forgetAfter is how long silent members and expired renewals are kept.
const forgetAfter = 10 * time.Minute

// sweep drops what is older than forgetAfter, about once a minute; mu is held.
func (w *Witness) sweep(now time.Time) {
	if now.Sub(w.swept) < forgetAfter/10 {
		return
	}
	w.swept = now
	for id, h := range w.members {
		if now.Sub(h.At) > forgetAfter {
			delete(w.members, id)
			delete(w.instructions, id)
			for _, s := range w.subscriptions {
				delete(s.pending, id)
			}
		}
	}
	for id, until := range w.hosts {
		if until.Before(now) {
			delete(w.hosts, id)
		}
	}
	for id, t := range w.slots {
		if now.Sub(t.until) > forgetAfter {
			delete(w.slots, id)
		}
	}
}
