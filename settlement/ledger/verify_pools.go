package ledger

import "fmt"

// verifyPools checks that slots, tenures, members and leases say the same, and
// that no two tenures of a slot overlap (rules S1, S2).
func (l *Ledger) verifyPools() error {
	end := make([]Time, l.slots.len()+1) // of the slot's tenures so far
	for i, t := range l.tenures.all() {
		if t.isOvertime() {
			continue
		}
		s := l.slots.get(int(t.Slot))
		if t.From < end[t.Slot] || t.Ended && t.Until < t.From || !t.Ended && (s.Holder != t.Lease || s.Epoch != t.Epoch) {
			return fmt.Errorf("verify tenure %d: %+v of slot %+v, the one before it ends at %d", i, *t, *s, end[t.Slot])
		}
		if end[t.Slot] = t.Until; !t.Ended {
			end[t.Slot] = timeMax
		}
	}
	for i, s := range l.slots.all() {
		if s.Holder == 0 {
			continue
		}
		le := l.leases.get(int(s.Holder))
		if le.Reason != CloseNone || le.Member == 0 || l.placeOf(le) != (place{pool: s.Pool, slot: SlotID(i), epoch: s.Epoch}) {
			return fmt.Errorf("verify slot %d: %+v is not what lease %d says", i, *s, s.Holder)
		}
	}
	for i, m := range l.members.all() {
		le := l.leases.get(int(m.Lease))
		if int(le.Member) != i || le.StandbyPercent != m.StandbyPercent {
			return fmt.Errorf("verify member %d: %+v of lease %d, which says member %d", i, *m, m.Lease, le.Member)
		}
		if t, ok := rowOf(&l.tenures, m.Reported); ok {
			until := l.now
			if t.Ended {
				until = t.Until
			}
			if billed := le.Billed.WallMs - m.Billed.WallMs; billed > uint64(until-t.From) {
				return fmt.Errorf("verify lease %d: %d ms billed in a tenure from %d to %d", m.Lease, billed, t.From, until)
			}
		} else if le.Billed != (Totals{}) {
			return fmt.Errorf("verify lease %d: %+v billed without a slot", m.Lease, le.Billed)
		}
	}
	return nil
}
