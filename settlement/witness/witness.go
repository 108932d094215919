// Package witness is a settlement server in its part of hearing members of pools: it
// acknowledges the epochs under which hosts run slots, and says afterwards for how long
// one may still be within its term. All of it is in memory. It knows no money.
//
// A host may run a slot for a term from when it sent a heartbeat that a majority of the
// servers acknowledged (package standby of the driver). Whoever wants to give the slot to
// another suspends it first, and asks the servers when their last acknowledgement runs
// out; what follows from that is in package failover. The rules here were checked with
// the models in settlement/leader/failover/model:
//
//   - Whether an epoch is good is looked up, and its acknowledgement written down, while
//     the ledger holds still; the same goes for an answer.
//   - A server that doesn't know of an acknowledgement may have given it before it was
//     started anew: it counts the longest term from its start.
//   - After its start a server acknowledges nothing until it has read up (Open).
package witness

import (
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

// Member is a lease of a pool as its host has it.
type Member struct {
	Lease   ledger.LeaseID
	Epoch   uint32 // that it runs under; 0: it stands by
	Ready   bool
	GivenUp uint32 // the last epoch that it will never run under again
	Leaving bool   // it is about to end
	Ended   bool   // it never runs again

	Starting bool // it has never been ready, and its time for that isn't over
	Trial    bool // it is of a new version that Nomad hasn't found healthy yet
	Draining bool // it takes no new requests, and finishes those that it has
	Overtime bool // it runs without a slot, and has used up its free time for that
}

// Place is what a host hears of a member.
type Place struct {
	Lease   ledger.LeaseID
	Epoch   uint32 // under which it holds a slot; 0: none
	Renewed bool   // the epoch that it runs under is acknowledged
	GiveUp  bool   // it is to give its slot up
	Taken   bool   // it has lost the slot that it runs
	Alone   bool   // nobody can take its slot
	Strange bool   // the lease is another host's, or of no pool: that is for this server to know

	Stay      bool   // it is leaving, and is to go on until a starting member is ready
	Unhurried bool   // beside GiveUp: nobody waits for its requests to end
	Unwanted  bool   // Nomad is to stop its allocation
	Overtime  uint32 // the epoch under which it is paid for running without a slot; 0: it isn't
}

// Heard is a member as this server heard it last.
type Heard struct {
	Member
	Host  ledger.HostID
	At    time.Time
	Since time.Time     // from which on it is ready without a break
	Term  time.Duration // that its host asked for
}

// Late says whether the member's heartbeat is overdue: its host may be lost, or only slow.
// Nothing has happened yet.
func (h *Heard) Late(now time.Time) bool {
	return now.Sub(h.At) > max(lateAfter, h.Term*3/10)
}

// Silent says whether the member wasn't heard for two of its terms.
func (h *Heard) Silent(now time.Time) bool { return now.Sub(h.At) > 2*max(h.Term, TermDefault) }

// lateAfter is one and a half heartbeats of a host with members.
const lateAfter = 150 * time.Millisecond

// Witness is one server's. It is safe for concurrent use.
type Witness struct {
	began time.Time

	mu      sync.Mutex
	open    bool
	slots   map[ledger.SlotID]term
	members map[ledger.LeaseID]Heard
	hosts   map[ledger.HostID]time.Time // until when each is within the longest term that it asked for
	asked   map[ledger.LeaseID]Place    // see AskFor
	swept   time.Time

	subscriptions []*Subscription
}

// term is the longest that was acknowledged to a slot's last holder, under any epoch: its
// task may run on until then.
type term struct {
	lease ledger.LeaseID
	until time.Time
}

// New returns a witness that acknowledges nothing before Open.
func New() *Witness {
	return &Witness{began: time.Now(), slots: map[ledger.SlotID]term{}, members: map[ledger.LeaseID]Heard{},
		hosts: map[ledger.HostID]time.Time{}, asked: map[ledger.LeaseID]Place{}}
}

// Open lets it acknowledge: this server has applied all that was committed before its
// start.
func (w *Witness) Open() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.open = true
}

// Hear takes a host's members and returns the place of each. The ledger must hold still.
// counts says whether the acknowledgements are good.
func (w *Witness) Hear(l *ledger.Ledger, host ledger.HostID, members []Member, asks time.Duration) (places []Place, counts bool) {
	if asks <= 0 {
		asks = TermDefault
	}
	asks = min(asks, TermMax)
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	places = make([]Place, 0, len(members))
	for _, m := range members {
		at, ok := l.Place(m.Lease)
		if !ok || at.Host != host || at.Pool == 0 {
			places = append(places, Place{Lease: m.Lease, Strange: ok}) // one that isn't known may be new
			continue
		}
		if w.note(host, m, asks, now); at.Closed {
			places = append(places, Place{Lease: m.Lease})
			continue
		}
		p := Place{Lease: m.Lease, Epoch: at.Epoch, Taken: m.Epoch != 0 && at.Epoch == 0 && at.Last >= m.Epoch}
		if wish := w.asked[m.Lease]; wish.Epoch == at.Epoch {
			p.GiveUp, p.Unhurried, p.Alone = wish.GiveUp, wish.Unhurried, wish.Alone
		}
		if m.Overtime {
			t, _ := l.Overtime(m.Lease)
			p.Overtime = t.Epoch
		}
		t := w.slots[at.Slot]
		if w.open && !m.Ended && m.Epoch != 0 && m.Epoch == at.Epoch && m.Epoch > m.GivenUp && !at.Suspended && !w.lingers(l, t, m.Lease, now) {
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

// lingers says whether the slot's holder before may run still: settlement has ended its
// lease, and its host needn't know. (Whoever lost the slot otherwise was proven to be gone,
// or has said so.) mu is held.
func (w *Witness) lingers(l *ledger.Ledger, t term, next ledger.LeaseID, now time.Time) bool {
	if t.lease == 0 || t.lease == next || now.Sub(t.until) > lingerMax || w.members[t.lease].Ended {
		return false
	}
	before, ok := l.Lease(t.lease)
	return ok && before.Reason != ledger.CloseNone && before.Reason != ledger.CloseFinished && before.Reason != ledger.CloseNotRun
}

// lingerMax is how long a task may run on after its term, by this server's clock.
const lingerMax = 50 * time.Millisecond

// Within returns for how long a host that has members may still be within the term that it
// asked for last, which is a long one before it is restarted.
func (w *Witness) Within(host ledger.HostID) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(time.Until(w.hosts[host]), 0)
}

// note remembers a member; mu is held.
func (w *Witness) note(host ledger.HostID, m Member, asks time.Duration, now time.Time) {
	old, known := w.members[m.Lease]
	since := now
	if known && old.Ready && m.Ready {
		since = old.Since
	}
	w.members[m.Lease] = Heard{Member: m, Host: host, At: now, Since: since, Term: asks}
	if !known || old.Member != m {
		w.notify(m.Lease)
	}
}

// Heard returns a member as it was heard last; false: it never was, or long ago.
func (w *Witness) Heard(id ledger.LeaseID) (Heard, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	h, ok := w.members[id]
	return h, ok
}

// Known returns every member that was heard lately, in no order.
func (w *Witness) Known() []Heard {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Values(w.members))
}

// AskFor has a member hear with each heartbeat that it is to give the place's epoch up, or
// that it is alone. A place without an epoch takes that back. It is the leader's to say.
func (w *Witness) AskFor(p Place) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.Epoch == 0 {
		delete(w.asked, p.Lease)
		return
	}
	w.asked[p.Lease] = p
}

// forgetAfter is after how long a silent member, or an acknowledgement that has run out,
// is forgotten.
const forgetAfter = 10 * time.Minute

// sweep forgets what is old; mu is held.
func (w *Witness) sweep(now time.Time) {
	if now.Sub(w.swept) < forgetAfter/10 {
		return
	}
	w.swept = now
	for id, h := range w.members {
		if now.Sub(h.At) > forgetAfter {
			delete(w.members, id)
			delete(w.asked, id)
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
