package audit

import (
	"github.com/joulecloud/joule/settlement/ledger"
)

// poolBooks are who holds which slot, and for how long.
type poolBooks struct {
	standby map[ledger.HostID]uint8 // percent of the offer's prices
	epochs  map[ledger.PoolID]uint32
	slots   map[ledger.SlotID]*slot
	members map[ledger.LeaseID]*member
}

type slot struct {
	pool   ledger.PoolID
	holder ledger.LeaseID // 0: nobody
	epoch  uint32
	from   ledger.Time // of its holder
	until  ledger.Time // of the one before
}

type member struct {
	pool   ledger.PoolID
	slot   *slot // that it holds; nil: none
	heldMs int64 // in the tenures that have ended, and in overtime

	overtime ledger.OvertimeGranted // the last grant
}

func newPoolBooks() poolBooks {
	return poolBooks{standby: map[ledger.HostID]uint8{}, epochs: map[ledger.PoolID]uint32{}, slots: map[ledger.SlotID]*slot{},
		members: map[ledger.LeaseID]*member{}}
}

// poolFact takes a fact of pools; false for another one.
func (b *books) poolFact(e *ledger.Entry) bool {
	p := &b.pools
	switch f := e.Fact.(type) {
	case *ledger.OfferSet:
		delete(p.standby, f.Host) // a price for standby follows, if there is one
	case *ledger.StandbyOffered:
		p.standby[f.Host] = f.Percent
	case *ledger.MemberJoined:
		b.r.checked(CheckSlots)
		l := b.leases[f.Lease]
		if l == nil || p.members[f.Lease] != nil || f.StandbyPercent != p.standby[l.Host] {
			b.find(CheckSlots, e, "lease %d joins pool %d with standby at %d %%", f.Lease, f.Pool, f.StandbyPercent)
			return true
		}
		p.members[f.Lease] = &member{pool: f.Pool}
		l.standbyPercent = f.StandbyPercent
	case *ledger.SlotTaken:
		b.r.checked(CheckSlots)
		b.taken(e, f)
	case *ledger.SlotLeft:
		b.r.checked(CheckSlots)
		s, m := p.slots[f.Slot], p.members[f.Lease]
		if s == nil || m == nil || m.slot != s || s.epoch != f.Epoch || f.Until < s.from || f.Until > e.Time {
			b.find(CheckSlots, e, "lease %d leaves slot %d of epoch %d, paid until %d", f.Lease, f.Slot, f.Epoch, f.Until)
			return true
		}
		m.heldMs += int64(f.Until - s.from)
		m.slot, s.holder, s.until = nil, 0, f.Until
	case *ledger.SlotSuspended:
		b.r.checked(CheckSlots)
		if s := p.slots[f.Slot]; s == nil || s.holder != f.Lease || s.epoch != f.Epoch || f.Lease == 0 {
			b.find(CheckSlots, e, "epoch %d of slot %d is suspended, which lease %d does not hold under it", f.Epoch, f.Slot, f.Lease)
		}
	case *ledger.SlotMoved:
		b.r.checked(CheckSlots)
		if s := p.slots[f.Slot]; s == nil || s.holder != f.Lease || s.epoch != f.Epoch || f.Why == ledger.MoveUnsaid {
			b.find(CheckSlots, e, "slot %d is said to have moved to lease %d under epoch %d", f.Slot, f.Lease, f.Epoch)
		}
	case *ledger.OvertimeGranted:
		b.r.checked(CheckSlots)
		b.overtime(e, f)
	default:
		return false
	}
	return true
}

// taken checks that a slot has one holder, under an epoch that grows, and from
// when the one before is not paid any more (rules S1, S2).
func (b *books) taken(e *ledger.Entry, f *ledger.SlotTaken) {
	p := &b.pools
	s, m, l := p.slots[f.Slot], p.members[f.Lease], b.leases[f.Lease]
	if s == nil {
		s = &slot{pool: f.Pool}
		p.slots[f.Slot] = s
	}
	if m == nil || m.pool != f.Pool || m.slot != nil || l == nil || l.closed || s.pool != f.Pool || s.holder != 0 || f.Epoch <= p.epochs[f.Pool] || e.Time < s.until {
		b.find(CheckSlots, e, "lease %d takes slot %d under epoch %d; lease %d has it under epoch %d, paid until %d", f.Lease, f.Slot, f.Epoch, s.holder, s.epoch, s.until)
		return
	}
	p.epochs[f.Pool] = f.Epoch
	s.holder, s.epoch, s.from = f.Lease, f.Epoch, e.Time
	m.slot = s
}

// overtime checks that overtime goes to a member without a slot, for a bounded time, and
// under an epoch that is new or that of its last overtime (rule S4).
func (b *books) overtime(e *ledger.Entry, f *ledger.OvertimeGranted) {
	p := &b.pools
	m := p.members[f.Lease]
	if m == nil || m.slot != nil || f.Until <= e.Time || f.Until > e.Time+ledger.OvertimeMsMax || f.Epoch != m.overtime.Epoch && f.Epoch <= p.epochs[m.pool] {
		b.find(CheckSlots, e, "lease %d gets overtime under epoch %d until %d", f.Lease, f.Epoch, f.Until)
		return
	}
	from := m.overtime.Until
	if f.Epoch != m.overtime.Epoch {
		from, p.epochs[m.pool] = e.Time, f.Epoch
	}
	m.heldMs += int64(f.Until - from)
	m.overtime = *f
}

// slotTime checks that a member's active time is within what it held (rules S2,
// U6).
func (b *books) slotTime(e *ledger.Entry, u *ledger.Usage) {
	m := b.pools.members[u.Lease]
	if m == nil {
		return
	}
	b.r.checked(CheckSlots)
	held := m.heldMs
	if m.slot != nil {
		held += int64(e.Time - m.slot.from)
	}
	if u.Billed.WallMs > uint64(held) {
		b.find(CheckSlots, e, "lease %d is billed %d ms active, it held slots for %d", u.Lease, u.Billed.WallMs, held)
	}
}
