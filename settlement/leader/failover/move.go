package failover

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// Move is how a slot changed hands. A zero time: that step wasn't needed, or isn't known.
type Move struct {
	Pool     ledger.PoolID
	Slot     uint16 // its number in the pool
	Epoch    uint32 // the new one
	From, To ledger.LeaseID
	Why      ledger.MoveReason

	LastBeat  time.Time // of the old holder
	Suspected time.Time // the holder was suspected, or asked to release the slot
	Suspended time.Time // the suspension was committed
	Silent    time.Time // the old holder could no longer run
	Activated time.Time // the activation was committed
	Runs      time.Time // the new holder's epoch was first acknowledged here
}

// Moved counts the moves for one reason, and sums the time for which their slots had no
// holder.
type Moved struct {
	Times uint64
	Gap   time.Duration
}

// Counts returns this server's moves since its start, by reason.
func (c *Controller) Counts() map[string]Moved {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := make(map[string]Moved, len(c.counts))
	for why, n := range c.counts {
		out[why.String()] = n
	}
	return out
}

// movesMax is how many moves are remembered.
const movesMax = 1000

// history has the last moves, the newest last.
type history []*Move

func (h *history) add(m *Move) {
	*h = append(*h, m)
	if len(*h) > 2*movesMax {
		*h = append(history(nil), (*h)[len(*h)-movesMax:]...)
	}
}

// Moves returns the last moves of a pool that this server made, the newest last.
func (c *Controller) Moves(id ledger.PoolID) []Move {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []Move
	for _, m := range c.moves {
		if m.Pool != id {
			continue
		}
		out = append(out, *m)
	}
	return out
}

// confirmMove notes when a slot's new holder was first heard under its epoch; mu is held.
func (c *Controller) confirmMove(id ledger.LeaseID) {
	m := c.unconfirmed[id]
	if m == nil {
		return
	}
	if h, ok := c.d.Witness.LastReport(id); ok && h.Epoch == m.Epoch {
		m.Runs = h.At
		delete(c.unconfirmed, id)
	}
}

// startStep marks the slot busy and commits the step in the background; mu is held.
func (c *Controller) startStep(ctx context.Context, st step) {
	s := c.slots[st.slot]
	s.busy = true
	now := time.Now()
	if st.free {
		s.why = ledger.MoveUnsaid
	} else if st.to == 0 {
		s.why = st.why
		if s.move.Suspected.IsZero() {
			s.move.Suspected = now
		}
	} else {
		s.move.Silent = now
	}
	c.inFlight.Go(func() { c.commitStep(ctx, st, s) })
}

// commitStep submits a step's command and records the outcome. The command names its epoch,
// so the ledger refuses it if it comes late.
func (c *Controller) commitStep(ctx context.Context, st step, s *slot) {
	var cmd ledger.Command = &ledger.SuspendSlot{Slot: st.slot, Epoch: st.epoch}
	if st.free {
		cmd = &ledger.FreeSlot{Slot: st.slot, Epoch: st.epoch, Until: st.until}
	} else if st.to != 0 {
		cmd = &ledger.ActivateSlot{Slot: st.slot, After: st.epoch, Lease: st.to, Until: st.until, Why: st.why}
	}
	inTime, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	res, err := c.d.Node.Submit(inTime, ledger.Envelope{Key: rand.Text(), Command: cmd})
	if err != nil && (cmd.Kind() == ledger.KindRebalanceSlot || cmd.Kind() == ledger.KindCheaperSlot) {
		// During an upgrade, older servers don't know this reason. The slot is given up, and must move.
		st.why = ledger.MovePromoted
		c.commitStep(ctx, st, s)
		return
	}
	level := slog.LevelWarn
	if err == nil {
		// A refusal is no fault: the lease may have ended meanwhile.
		err, level = res.Err(), slog.LevelInfo
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	defer func() { _ = c.d.Node.ReadHere(func(l *ledger.Ledger) { c.requeue(l, st.slot) }) }()
	s.busy = false
	switch {
	case err != nil:
		c.log.LogAttrs(ctx, level, "a slot can't be moved, this is tried again", slog.Uint64("slot", uint64(st.slot)),
			slog.Uint64("epoch", uint64(st.epoch)), slog.Any("error", err))
	case st.free:
		s.releaseAsked, s.surplus, s.move = time.Time{}, false, Move{}
		c.log.LogAttrs(ctx, slog.LevelInfo, "a slot isn't needed: its holder stands by", slog.Uint64("slot", uint64(st.slot)), slog.Uint64("epoch", uint64(st.epoch)))
	case st.to == 0:
		s.move.Suspended = time.Now()
		c.announceCommit(ctx)
	default:
		c.recordMove(ctx, st, s, uint32(res.ID))
	}
}

// announceCommit proposes a Tick. Followers learn of a commit with the next log entry, and both a
// suspension and a new holder wait for a majority of them.
func (c *Controller) announceCommit(ctx context.Context) {
	c.inFlight.Go(func() { _, _ = c.d.Node.Submit(ctx, ledger.Envelope{Command: &ledger.Tick{}}) })
}

// recordMove notifies a slot's new holder and adds the move to the history and the
// counters; mu is held.
func (c *Controller) recordMove(ctx context.Context, st step, s *slot, epoch uint32) {
	m := s.move
	m.Activated, m.Epoch, m.To, m.Why = time.Now(), epoch, st.to, st.why
	_ = c.d.Node.ReadHere(func(l *ledger.Ledger) {
		row, _ := l.Slot(st.slot)
		m.Pool, m.Slot = row.Pool, row.Number
	})
	s.requested, s.to = ledger.MoveUnsaid, 0
	if st.why == ledger.MoveHostSilent {
		c.coolOffUntil[st.from] = m.Activated.Add(c.cfg.CoolOff)
	}
	if st.why == ledger.MoveHostSilent && c.d.FellSilent != nil {
		c.d.FellSilent(st.from)
	}
	c.announceCommit(ctx)
	c.d.Notify(st.host, witness.Place{Lease: st.to, Epoch: epoch})
	c.moves.add(&m)
	c.unconfirmed[m.To] = &m
	c.confirmMove(m.To)
	n := c.counts[m.Why]
	n.Times++
	if !m.LastBeat.IsZero() {
		n.Gap += m.Activated.Sub(m.LastBeat)
	}
	c.counts[m.Why] = n
	c.log.LogAttrs(ctx, slog.LevelInfo, "a slot has a new holder", slog.Uint64("pool", uint64(m.Pool)), slog.Uint64("slot", uint64(m.Slot)),
		slog.Uint64("epoch", uint64(epoch)), slog.Uint64("lease", uint64(st.to)), slog.String("why", st.why.String()), slog.String("fault", st.why.Side().String()))
}
