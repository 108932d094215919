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
	to    ledger.LeaseID // the new holder; 0: suspend the slot
	free  bool           // leave the slot empty: the pool has enough holders
	host  ledger.HostID  // the new holder's
	from  ledger.HostID  // the old holder's host; 0: there is none
	until ledger.Time    // the old holder is paid up to here
	why   ledger.MoveReason
}

// listLag is how long a server may go on using an outdated list of servers.
const listLag = 100 * time.Millisecond

// queryTimeMax bounds how long a query to the servers takes.
const queryTimeMax = time.Second

// claimTimeout is how long a new holder has to report its epoch before it loses the slot.
const claimTimeout = 2 * time.Second

// releaseTimeout is how long the leader waits for a holder to release its slot before it
// withdraws the request.
const releaseTimeout = 2 * time.Second

// planPool returns the commands and queries that a pool's slots need now, and sets when the
// pool is due again.
func (c *Controller) planPool(l *ledger.Ledger, id ledger.PoolID, p *pool, f *round, now time.Time) (steps []step, questions []witness.Question) {
	var free []witness.Heard
	var occupied *occupancy
	c.spread(l, id, p, now)
	sized, surplus := surplusOf(l, id)
	p.due = now.Add(time.Hour)
	for _, at := range l.SlotsOf(id, nil) {
		row, _ := l.Slot(at)
		s := c.slotState(at, row.Epoch, now)
		if until := c.healthyUntil(&row, s, now); until.After(now) {
			p.due = earlier(p.due, until)
			continue
		}
		p.due = earlier(p.due, now.Add(retryInterval))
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
		c.rank(l, free, p, occupied, now)
		occupied.addToSupplier(holder.Host, 1)
		j := slotPlanner{c: c, l: l, row: &row, s: s, f: f, now: now, sized: sized, surplus: surplus > 0}
		st, ask := j.nextStep(free)
		if ask {
			questions = append(questions, witness.Question{Slot: at, Epoch: row.Epoch})
		}
		if ask || !s.releaseAsked.IsZero() {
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

// slotState returns the controller's state for a slot, starting a fresh one when the epoch
// has changed.
func (c *Controller) slotState(at ledger.SlotID, epoch uint32, now time.Time) *slot {
	old := c.slots[at]
	if old != nil && old.epoch == epoch {
		return old
	}
	s := &slot{epoch: epoch, seen: now}
	s.pinned = old != nil && old.why == ledger.MovePromoted
	if old != nil && !old.busy && !isOptional(old.requested) { // else this epoch is what was wanted
		s.requested, s.to = old.requested, old.to
	}
	c.slots[at] = s
	return s
}

// healthyUntil returns when a healthy slot's holder becomes suspect unless it is heard
// again. It returns now for a slot that may need attention.
func (c *Controller) healthyUntil(row *ledger.Slot, s *slot, now time.Time) time.Time {
	if row.Holder == 0 || row.Suspended || s.busy || s.requested != ledger.MoveUnsaid || s.surplus || !s.releaseAsked.IsZero() {
		return now
	}
	h, heard := c.d.Witness.LastReport(row.Holder)
	if !heard || !h.Ready || h.Leaving || h.Ended || h.Epoch != row.Epoch || h.GivenUp >= row.Epoch {
		return now
	}
	return h.At.Add(c.suspectAfter(&h))
}

// slotPlanner decides the next step for one slot.
type slotPlanner struct {
	c   *Controller
	l   *ledger.Ledger
	row *ledger.Slot
	s   *slot
	f   *round
	now time.Time

	sized   bool // the pool is autoscaled
	surplus bool // the pool has too many holders
}

// nextStep returns the command that the slot needs, if any, or whether the servers must be
// queried first.
func (j *slotPlanner) nextStep(free []witness.Heard) (_ *step, ask bool) {
	c, row, s, f, now := j.c, j.row, j.s, j.f, j.now
	if now.Sub(s.answeredAt)+queryTimeMax >= f.votersStable {
		s.answers, s.voters = nil, 0 // they may be of another list of servers
	}
	next := pick(free, s.to)
	if isOptional(s.requested) && (next == nil || row.Suspended) { // it must not hold up a failover
		s.requested, s.to, next = ledger.MoveUnsaid, 0, pick(free, 0)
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
	h, heard := c.d.Witness.LastReport(row.Holder)
	if !heard {
		h.At, h.Term = later(s.seen, c.leaderSince), witness.TermDefault
	}
	silence := now.Sub(h.At)
	// The host sends heartbeats but hasn't claimed the epoch.
	idle := heard && h.Epoch != row.Epoch && now.Sub(later(s.seen, c.leaderSince)) > claimTimeout
	s.move.From, s.move.LastBeat = row.Holder, h.At
	switch {
	case heard && h.Ended:
		return give(ledger.MoveTaskEnded, before(f.now, silence))
	case heard && j.l.LostEpoch(row.Holder, h.Epoch) && !c.silent(&h, now): // it got the slot again in the lost history
		if !row.Suspended {
			return &step{why: ledger.MoveReturned}, false
		}
		return &step{to: row.Holder, host: h.Host, until: f.now, why: ledger.MoveReturned}, false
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
		if row.Suspended && s.requested == ledger.MoveUnsaid {
			return &step{to: row.Holder, host: h.Host, until: f.now, why: ledger.MoveReturned}, false
		}
		if s.releaseAsked.IsZero() && next != nil && len(free) <= c.pendingHandovers(j.l, row.Pool) {
			return nil, false // other holders are giving their slots up to these standbys
		}
		j.requestRelease(&h, next)
		return nil, false
	case next == nil && !j.surplus, !c.mayMove(j.l, f, silence, now):
		return nil, false
	case f.votersStable < witness.TermMax+c.cfg.Margin+listLag:
		// Servers of an earlier list may have renewed the term, and today's majority need not
		// include any of them.
		return nil, false
	case row.Suspended:
		if last, ok := c.termExpired(s, now); ok {
			return give(s.reason(ledger.MoveHostSilent), before(f.now, last))
		}
		return nil, true
	case idle:
		return &step{why: ledger.MoveNotReady}, false
	case c.majoritySuspects(s, &h, now):
		return &step{why: ledger.MoveHostSilent}, false
	}
	return nil, true
}

// pendingHandovers counts the slots of a pool whose holders were asked to hand them to a standby.
func (c *Controller) pendingHandovers(l *ledger.Ledger, id ledger.PoolID) (n int) {
	for _, at := range l.SlotsOf(id, nil) {
		row, _ := l.Slot(at)
		if s := c.slots[at]; s != nil && s.epoch == row.Epoch && !s.releaseAsked.IsZero() && !s.surplus {
			n++
		}
	}
	return n
}

// reason returns the recorded reason for the move, or why if there is none.
func (s *slot) reason(why ledger.MoveReason) ledger.MoveReason {
	if s.why != ledger.MoveUnsaid {
		return s.why
	}
	return why
}

// requestRelease asks a reachable holder to release its slot, if there is a reason to move
// and a successor, or if the slot is surplus. It withdraws the request when that no longer
// holds, or after releaseTimeout.
func (j *slotPlanner) requestRelease(h *witness.Heard, next *witness.Heard) {
	c, row, s, now := j.c, j.row, j.s, j.now
	why := s.requested
	rests := s.surplus && j.surplus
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
			c.instruct(row, h, witness.Place{Stay: stay, Alone: !stay})
			s.releaseAsked = time.Time{}
		} else if !s.releaseAsked.IsZero() {
			c.d.Witness.SetInstruction(witness.Place{Lease: row.Holder})
			s.releaseAsked = time.Time{}
		}
	case now.Before(s.backoffUntil):
	case s.releaseAsked.IsZero():
		s.releaseAsked, s.why, s.move.Suspected = now, why, now
		c.instruct(row, h, witness.Place{GiveUp: true, Unhurried: isOptional(why)})
	case h.Draining: // a fenced task finishes its requests before it gives the slot up
		s.releaseAsked = now
	case now.Sub(s.releaseAsked) > releaseTimeout:
		c.d.Witness.SetInstruction(witness.Place{Lease: row.Holder})
		s.requested, s.to, s.releaseAsked, s.backoffUntil = ledger.MoveUnsaid, 0, time.Time{}, now.Add(5*releaseTimeout)
	}
}

// instruct sends an instruction to a holder now, and repeats it in the answer to each
// heartbeat.
func (c *Controller) instruct(row *ledger.Slot, h *witness.Heard, p witness.Place) {
	p.Lease, p.Epoch = row.Holder, row.Epoch
	c.d.Witness.SetInstruction(p)
	c.d.Notify(h.Host, p)
}

// majoritySuspects reports whether a majority of the servers misses the holder. Only fresh answers
// about the present silence count: a server may have heard the holder since an older one.
func (c *Controller) majoritySuspects(s *slot, h *witness.Heard, now time.Time) bool {
	if s.askedAt.Before(h.At) || now.Sub(s.answeredAt) > retryInterval {
		return false
	}
	n := 0
	for _, a := range s.answers {
		if a.Silent > c.suspectAfter(h) {
			n++
		}
	}
	return 2*n > s.voters && s.voters > 0
}

// termExpired reports whether a majority of the servers has applied the suspension and seen
// its last renewal expire. last is how long ago any server heard the holder.
func (c *Controller) termExpired(s *slot, now time.Time) (last time.Duration, ok bool) {
	n := 0
	last = time.Hour
	for _, a := range s.answers {
		since := now.Sub(s.answeredAt)
		if a.Silent != witness.Unheard {
			last = min(last, a.Silent+since)
		}
		if a.Suspended && a.Left-since < -c.cfg.Margin {
			n++
		}
	}
	return last, 2*n > s.voters && s.voters > 0
}

// before subtracts d from a ledger time.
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
