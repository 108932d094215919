package ledger

import (
	"cmp"
	"fmt"
	"slices"
)

// A fine in escrow can be voided, and an open payout can come back. Neither may leave a trace (rule M20).
// While a claim has enough for everything, its periods are only sums, and the order of events doesn't matter.
// Once it is overdrawn, the order decides what the supplier's other JOULE pays. So from RevisionUndo on, new payouts
// and corrections then wait. A fine never waits, or its supplier could put it off: see fine_retake.go.

// PayoutsWait says why a supplier can't request a payout yet and when it can, or returns "".
func (l *Ledger) PayoutsWait(now Time, id SupplierID) string {
	if !l.suppliers.has(int(id)) {
		return ""
	}
	return l.checkNoWait(now, l.bookOf(id)).Msg
}

// checkNoWait refuses if a book is overdrawn in the period of an open fine or payout, or later. b may be nil.
func (l *Ledger) checkNoWait(now Time, b *claimBook) Result {
	if b == nil || !l.follows(RevisionUndo) {
		return Result{}
	}
	const why = "the payouts, fines and corrections of supplier %q exceed what it had earned by then: try again once %s"
	overdrawn := l.withPending(b).overdrawnUntil()
	matters := func(s periodSpan) bool { return s.end != 0 && s.end <= overdrawn }

	fines := slices.DeleteFunc(l.finesInEscrow(b.supplier), func(f *Fine) bool {
		return f.Plan.Amount == 0 || !matters(cmp.Or(f.FromClaim.Issue.periods, f.FromClaim.periods))
	})
	if len(fines) > 0 {
		last := slices.MaxFunc(fines, func(a, b *Fine) int { return cmp.Or(cmp.Compare(a.Ends, b.Ends), cmp.Compare(a.ID, b.ID)) })
		hours := max(0, last.Ends-now-1)/hourMs + 1
		return refuse(CodeInsufficient, why, l.supplierName(b.supplier), fmt.Sprintf("fine %d is voided, or final in %d h", last.ID, hours))
	}
	s := l.suppliers.get(int(b.supplier))
	for _, w := range slices.Concat(l.openWithdrawalsOf(s.joule), l.openWithdrawalsOf(s.usd)) {
		if matters(w.Periods) {
			return refuse(CodeInsufficient, why, l.supplierName(b.supplier), fmt.Sprintf("withdrawal %d is paid or cancelled", w.ID))
		}
	}
	return Result{}
}

// overdrawnUntil returns the end of the last period that lacks something, or that pays for an earlier period.
func (b *claimBook) overdrawnUntil() (end uint32) {
	f := claimFold{next: claimPool{released: b.released}}
	for i, p := range b.periods {
		paysEarlier := !f.next.payouts.isEmpty()
		cover := f.add(&p, i == len(b.periods)-1)
		if paysEarlier || f.last.isOverdrawn() || !cover.isEmpty() || !p.uncollected.isEmpty() {
			end = p.number + 1
		}
	}
	return end
}
