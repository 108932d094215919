package failover

import (
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// step is one command that a slot needs.
type step struct {
	slot  ledger.SlotID
	epoch uint32
	to    ledger.LeaseID // who gets it; 0: it is suspended
	free  bool           // nobody gets it: the pool has enough
	host  ledger.HostID  // of to
	from  ledger.HostID  // of the holder before; 0: there is none
	until ledger.Time    // as far as its holder is paid
	why   ledger.MoveReason
}

// listLag is how long a server may name a list of servers that has changed.
const listLag = 100 * time.Millisecond

// askedMax is more than the servers may take to answer.
const askedMax = time.Second

// takeWait is how long a member may take to claim the epoch of a slot that it was given,
// before another is to have it.
const takeWait = 2 * time.Second

// giveUpWait is how long a holder that answers may take to give its slot up, before it is
// left alone again.
const giveUpWait = 2 * time.Second

// judge says what the slots of a pool need, and notes when it needs the next look.
func (c *Controller) judge(l *ledger.Ledger, id ledger.PoolID, p *pool, f *facts, now time.Time) (steps []step, questions []witness.Question) {
	var free []witness.Heard
	var occupied *occupancy
	c.spread(l, id, p, now)
	sized, surplus := surplusOf(l, id)
	p.due = now.Add(time.Hour)
	for _, at := range l.SlotsOf(id, nil) {
		row, _ := l.Slot(at)
		s := c.slotAt(at, row.Epoch, now)
		if until := c.restful(&row, s, now); until.After(now) {
			p.due = earlier(p.due, until)
			continue
		}
		p.due = earlier(p.due, now.Add(again))
		if s.busy {
			continue
		}
		if occupied == nil {
			free, occupied = c.standbys(l, id, now), occupancyOf(l, p)
		}
		// The holder's own slot doesn't count against a successor of the same supplier. Its host
		// does: whatever makes the slot move may hit its neighbours, too.
		holder, _ := l.Place(row.Holder)
		occupied.addToSupplier(holder.Host, -1)
		c.rank(free, p, occupied, now)
		occupied.addToSupplier(holder.Host, 1)
		j := judgement{c: c, l: l, row: &row, s: s, f: f, now: now, sized: sized, surplus: surplus > 0}
		st, ask := j.slot(free)
		if ask {
			questions = append(questions, witness.Question{Slot: at, Epoch: row.Epoch})
		}
		if ask || !s.asked.IsZero() {
			p.due = now
		}
		if st == nil {
			continue
		}
		st.slot, st.epoch = at, row.Epoch
		if st.free {
			surplus--
		}
		steps = append(steps, *st)
		for i, m := range free {
			if m.Lease == st.to {
				free = append(free[:i:i], free[i+1:]...)
				occupied.add(m.Host, 1)
				break
			}
		}
	}
	return steps, questions
}

// slotAt is what is going on with a slot.
func (c *Controller) slotAt(at ledger.SlotID, epoch uint32, now time.Time) *slot {
	old := c.slots[at]
	if old != nil && old.epoch == epoch {
		return old
	}
	s := &slot{epoch: epoch, seen: now}
	s.pinned = old != nil && old.why == ledger.MovePromoted
	if old != nil && !old.busy && old.want != ledger.MoveSpread { // else this epoch is what was wanted
		s.want, s.to = old.want, old.to
	}
	c.slots[at] = s
	return s
}

// restful returns until when a slot needs nothing as long as its holder doesn't say
// otherwise: then that would be silent. A time that is over: it may need something now.
func (c *Controller) restful(row *ledger.Slot, s *slot, now time.Time) time.Time {
	if row.Holder == 0 || row.Suspended || s.busy || s.want != ledger.MoveUnsaid || s.rests || !s.asked.IsZero() {
		return now
	}
	h, heard := c.d.Witness.Heard(row.Holder)
	if !heard || !h.Ready || h.Leaving || h.Ended || h.Epoch != row.Epoch || h.GivenUp >= row.Epoch {
		return now
	}
	return h.At.Add(c.patience(&h))
}

// judgement is a look at one slot.
type judgement struct {
	c   *Controller
	l   *ledger.Ledger
	row *ledger.Slot
	s   *slot
	f   *facts
	now time.Time

	sized   bool // its pool's size follows what there is to do
	surplus bool // that has more holders than it needs
}

// slot says what it needs: a command, or the other servers' word.
func (j *judgement) slot(free []witness.Heard) (_ *step, ask bool) {
	c, row, s, f, now := j.c, j.row, j.s, j.f, j.now
	if now.Sub(s.got)+askedMax >= f.steady {
		s.terms, s.voters = nil, 0 // they may be of another list of servers
	}
	next := pick(free, s.to)
	if s.want == ledger.MoveSpread && (next == nil || row.Suspended) { // it must not hold up a failover
		s.want, s.to, next = ledger.MoveUnsaid, 0, pick(free, 0)
	}
	give := func(why ledger.MoveReason, until ledger.Time) (*step, bool) {
		from, _ := j.l.Place(row.Holder)
		switch {
		case j.surplus:
			return &step{free: true, from: from.Host, until: until}, false
		case next == nil:
			return nil, false
		}
		return &step{to: next.Lease, host: next.Host, from: from.Host, until: until, why: why}, false
	}
	if row.Holder == 0 {
		why := ledger.MoveTaskEnded
		if j.sized {
			why = ledger.MoveNeeded
		}
		return give(s.reason(why), 0)
	}
	h, heard := c.d.Witness.Heard(row.Holder)
	if !heard {
		h.At, h.Term = later(s.seen, c.since), witness.TermDefault
	}
	silence := now.Sub(h.At)
	// Its host speaks, and doesn't run it.
	idle := heard && h.Epoch != row.Epoch && now.Sub(later(s.seen, c.since)) > takeWait
	s.move.From, s.move.LastBeat = row.Holder, h.At
	switch {
	case heard && h.Ended:
		return give(ledger.MoveTaskEnded, before(f.now, silence))
	case heard && h.GivenUp >= row.Epoch:
		switch {
		case next != nil, j.surplus:
			return give(s.reason(ledger.MoveLeaving), before(f.now, silence))
		case !row.Suspended:
			return &step{why: s.reason(ledger.MoveLeaving)}, false
		case !h.Leaving && !c.silent(&h, now) && h.Ready:
			return &step{to: row.Holder, host: h.Host, until: before(f.now, silence), why: ledger.MoveReturned}, false
		}
		return nil, false
	case !idle && !c.silent(&h, now):
		if !heard {
			return nil, false // it may be heard yet
		}
		if row.Suspended && s.want == ledger.MoveUnsaid {
			return &step{to: row.Holder, host: h.Host, until: f.now, why: ledger.MoveReturned}, false
		}
		if s.asked.IsZero() && next != nil && len(free) <= c.promised(j.l, row.Pool) {
			return nil, false // other holders are giving their slots up to these standbys
		}
		j.persuade(&h, next)
		return nil, false
	case next == nil && !j.surplus, !c.mayMove(j.l, f, silence, now):
		return nil, false
	case f.steady < witness.TermMax+c.cfg.Margin+listLag:
		// Its term may rest on the word of servers of two lists ago, which need not have
		// one in common with a majority of today's.
		return nil, false
	case row.Suspended:
		if last, ok := c.gone(s, now); ok {
			return give(s.reason(ledger.MoveHostSilent), before(f.now, last))
		}
		return nil, true
	case idle:
		return &step{why: ledger.MoveNotReady}, false
	case c.agreed(s, c.patience(&h), now):
		return &step{why: ledger.MoveHostSilent}, false
	}
	return nil, true
}

// promised counts the slots of a pool whose holders were asked to hand them to a standby.
func (c *Controller) promised(l *ledger.Ledger, id ledger.PoolID) (n int) {
	for _, at := range l.SlotsOf(id, nil) {
		row, _ := l.Slot(at)
		if s := c.slots[at]; s != nil && s.epoch == row.Epoch && !s.asked.IsZero() && !s.rests {
			n++
		}
	}
	return n
}

// reason is why the slot moves, or why where nothing is known.
func (s *slot) reason(why ledger.MoveReason) ledger.MoveReason {
	if s.why != ledger.MoveUnsaid {
		return s.why
	}
	return why
}

// persuade asks a holder that answers to give its slot up where there is a reason and
// somebody who can have it, or nobody needs it.
func (j *judgement) persuade(h *witness.Heard, next *witness.Heard) {
	c, row, s, now := j.c, j.row, j.s, j.now
	why := s.want
	rests := s.rests && j.surplus
	switch {
	case rests:
		why = ledger.MoveNeeded
	case why != ledger.MoveUnsaid:
	case h.Leaving:
		why = ledger.MoveLeaving
	case h.Starting:
		why = ledger.MoveStarting
	case !h.Ready:
		why = ledger.MoveNotReady
	}
	switch {
	case why == ledger.MoveUnsaid, next == nil && !rests:
		if h.Leaving {
			stay := h.Ready && c.anyMember(c.pools[row.Pool], now, func(m *witness.Heard) bool { return m.Starting && !m.Leaving })
			c.tell(row, h, witness.Place{Stay: stay, Alone: !stay})
			s.asked = time.Time{}
		} else if !s.asked.IsZero() {
			c.d.Witness.AskFor(witness.Place{Lease: row.Holder})
			s.asked = time.Time{}
		}
	case now.Before(s.spared):
	case s.asked.IsZero():
		s.asked, s.why, s.move.Suspected = now, why, now
		c.tell(row, h, witness.Place{GiveUp: true, Unhurried: why == ledger.MoveSpread})
	case h.Draining: // a fenced task finishes its requests before it gives the slot up
		s.asked = now
	case now.Sub(s.asked) > giveUpWait:
		c.d.Witness.AskFor(witness.Place{Lease: row.Holder})
		s.want, s.to, s.asked, s.spared = ledger.MoveUnsaid, 0, time.Time{}, now.Add(5*giveUpWait)
	}
}

// tell has a holder hear at once, and with each heartbeat, what is wanted of it.
func (c *Controller) tell(row *ledger.Slot, h *witness.Heard, p witness.Place) {
	p.Lease, p.Epoch = row.Holder, row.Epoch
	c.d.Witness.AskFor(p)
	c.d.Tell(h.Host, p)
}

// agreed says whether a majority of the servers has not heard the holder for so long.
func (c *Controller) agreed(s *slot, patience time.Duration, now time.Time) bool {
	n := 0
	for _, a := range s.terms {
		if a.Silent != witness.Unheard && a.Silent+now.Sub(s.got) > patience {
			n++
		}
	}
	return 2*n > s.voters && s.voters > 0
}

// gone says whether the holder can't be within its term any more, and for how long it was
// not heard: a majority of the servers acknowledges it no longer, and whatever they did has
// run out.
func (c *Controller) gone(s *slot, now time.Time) (last time.Duration, ok bool) {
	n := 0
	last = time.Hour
	for _, a := range s.terms {
		since := now.Sub(s.got)
		if a.Silent != witness.Unheard {
			last = min(last, a.Silent+since)
		}
		if a.Suspended && a.Left-since < -c.cfg.Margin {
			n++
		}
	}
	return last, 2*n > s.voters && s.voters > 0
}

// before is a ledger's time so much earlier.
func before(t ledger.Time, d time.Duration) ledger.Time {
	return max(t-ledger.Time(d.Milliseconds()), 1)
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
