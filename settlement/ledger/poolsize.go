package ledger

// A pool has as many slots as its job says, until the first SizePool. From then on SizePool
// alone sets how many are held at once, and any of the slots may be the free ones.

// SizePool sets how many of a pool's slots are to be held. Surplus holders keep theirs
// until FreeSlot.
type SizePool struct {
	Pool  PoolID
	Slots uint16 // 0: all members stand by
}

func (*SizePool) Kind() CommandKind { return KindSizePool }

func (c *SizePool) Fields(f *Fields) {
	Num(f, "pool", &c.Pool)
	Num(f, "slots", &c.Slots)
}

// FreeSlot leaves a slot without a holder. The holder has released it, or its term has
// expired.
type FreeSlot struct {
	Slot  SlotID
	Epoch uint32
	Until Time // as far as its holder is paid (rule S2)
}

func (*FreeSlot) Kind() CommandKind { return KindFreeSlot }

func (c *FreeSlot) Fields(f *Fields) {
	Num(f, "slot", &c.Slot)
	Num(f, "epoch", &c.Epoch)
	Num(f, "until", &c.Until)
}

// PoolSized records a pool's new size.
type PoolSized struct {
	Pool  PoolID
	Slots uint16
}

func (*PoolSized) Kind() EntryKind { return EntryPoolSized }

func (s *PoolSized) Fields(f *Fields) {
	Num(f, "pool", &s.Pool)
	Num(f, "slots", &s.Slots)
}

func (l *Ledger) sizePool(c *SizePool) Result {
	p, ok := rowOf(&l.pools, c.Pool)
	switch {
	case !ok:
		return refuse(CodeNotFound, "pool %d not found", c.Pool)
	case c.Slots > PoolSlotsMax:
		return refuse(CodeInvalid, "slots must be at most %d, got %d", PoolSlotsMax, c.Slots)
	case p.sized && p.slots == c.Slots:
		return Result{}
	}
	row := l.pools.edit(int(c.Pool))
	row.slots, row.sized = c.Slots, true
	for last, _ := rowOf(&l.slots, p.last); last.Number < c.Slots; {
		last = *l.addSlot(c.Pool, last.Number+1)
	}
	l.note(&PoolSized{Pool: c.Pool, Slots: c.Slots})
	return Result{}
}

// freeSlot checks in this order: the slot; its epoch; whether it is held; the moment.
func (l *Ledger) freeSlot(c *FreeSlot) Result {
	s, ok := rowOf(&l.slots, c.Slot)
	switch {
	case !ok:
		return refuse(CodeNotFound, "slot %d not found", c.Slot)
	case s.Epoch != c.Epoch:
		return refuse(CodeClosed, "slot %d is at epoch %d, not %d", c.Slot, s.Epoch, c.Epoch)
	case s.Holder == 0:
		return refuse(CodeClosed, "slot %d is held by nobody", c.Slot)
	case c.Until < 0 || c.Until > l.now:
		return refuse(CodeInvalid, "until must be at most now, %d, got %d", l.now, c.Until)
	}
	l.vacate(c.Slot, c.Until)
	return Result{}
}

// held counts the slots of a pool that somebody holds.
func (l *Ledger) held(p *pool) (n uint16) {
	for at := p.last; at != 0; {
		s := l.slots.get(int(at))
		if s.Holder != 0 {
			n++
		}
		at = s.Before
	}
	return n
}

// wanted reports whether the pool's size allows the slot to get a new holder.
func (l *Ledger) wanted(p *pool, s *Slot) bool {
	if !p.sized {
		return s.Number <= p.slots
	}
	held := l.held(p)
	if s.Holder != 0 {
		held--
	}
	return held < p.slots
}
