package ledger

import (
	"cmp"
	"slices"
)

// A fine doesn't find the JOULE that an earlier fine or an open payout has. It takes the stake instead, or too little.
// From RevisionUndo on, the fine is taken again if that JOULE comes back (rules F4, M20). Its amount and value stay.

// fineIssue is what a fine found when it was issued.
type fineIssue struct {
	periods periodSpan // the latest period; empty without a book, and before RevisionUndo
	left    NJ         // what the fine left in the balance, plus claimBook.sold
	added   NJ         // what the fine has taken since
}

// Fields implements Lister.
func (i *fineIssue) Fields(f *Fields) {
	i.periods.Fields(f)
	Num(f, "left", &i.left)
	Num(f, "added", &i.added)
}

// forgetSold subtracts a dropped period's sales from the fines issued in that period or later,
// which would otherwise count that JOULE as spare.
func (l *Ledger) forgetSold(supplier SupplierID, period uint32, sold NJ) {
	for _, id := range l.finesOf[supplier] {
		if l.fines.get(int(id)).FromClaim.Issue.periods.end > period {
			l.fines.edit(int(id)).FromClaim.Issue.left -= sold
		}
	}
}

// retakenRef is the reference of what moves after a fine's issue. Receipts require that the transfers
// with the fine's own reference add up to what it took then.
func retakenRef(id FineID) string { return ref("retaken", id) }

// undone is a voided fine, or a payout that has come back.
type undone struct {
	supplier  SupplierID
	began     Time
	toBalance NJ // without a sale's JOULE, which fineIssue.left counts already
	toStake   NJ
}

// settleUndone must follow the transfers that undo a fine or a payout. The fines that it takes again are limited by the
// supplier's balance, so they would otherwise miss the JOULE that comes back. b may be nil.
func (l *Ledger) settleUndone(b *claimBook, u undone) {
	if !l.follows(RevisionUndo) {
		l.settleBook(b, anyAmount)
		return
	}
	fines := l.finesToRetake(u)
	var replay *claimBook
	if b != nil {
		replay = l.rewind(b, fines)
	}
	var taken NJ // what the fines so far have taken from the balance in addition
	for _, f := range fines {
		before := f.Plan
		var spareStake NJ
		f.FromClaim.Issue.left -= taken
		if f.Issued >= u.began {
			f.FromClaim.Issue.left += u.toBalance
			spareStake = u.toStake
		}
		l.retake(f, l.spareBalance(f, b, replay), spareStake)
		l.raiseRemedy(f, &before)
		taken += f.Plan.FromEarnings - before.FromEarnings
		u.toStake -= f.Plan.FromStake - before.FromStake
		if f.FromClaim.periods.end != 0 {
			b.replayFine(replay, f, &before)
		}
	}
	l.settleBook(b, anyAmount)
	l.treasuryGained()
}

// finesToRetake returns a supplier's fines since the undone event or its oldest fine in escrow, oldest first.
// It leaves out those that took from a claim before RevisionUndo, because they have no fineIssue.
func (l *Ledger) finesToRetake(u undone) (fines []*Fine) {
	since := u.began
	for _, f := range l.finesInEscrow(u.supplier) {
		since = min(since, f.Issued)
	}
	for _, id := range l.finesOf[u.supplier] {
		f := l.fines.get(int(id))
		isOld := f.FromClaim.periods.end != 0 && f.FromClaim.Issue.periods.end == 0
		if f.State != FineVoided && f.Issued >= since && !isOld {
			fines = append(fines, l.fines.edit(int(id)))
		}
	}
	// A restored ledger lists fines by ID, and any other by their issue. Without the sort, two servers could give the JOULE
	// to different fines, and their ledgers would diverge.
	slices.SortFunc(fines, func(a, b *Fine) int { return cmp.Or(cmp.Compare(a.Issued, b.Issued), cmp.Compare(a.ID, b.ID)) })
	return fines
}

// rewind is withPending without some fines. It lowers the book's covers and ends to what the other events need.
func (l *Ledger) rewind(b *claimBook, fines []*Fine) *claimBook {
	replay := l.withSales(b).with(l.openRequests(b))
	for _, f := range l.finesInEscrow(b.supplier) {
		if !slices.Contains(fines, f) {
			replay.apply(f.FromClaim.change(f.Plan.Taken()))
		}
	}
	for _, f := range fines {
		if f.State == FineFinal {
			replay.remove(f.FromClaim.change(f.Plan.Taken()))
		}
	}
	fold := claimFold{next: claimPool{released: b.released}}
	for i := range b.periods {
		p := &replay.periods[i]
		p.paysEarlier = p.paysEarlier && !fold.next.payouts.isEmpty()
		p.cover = fold.add(p, i == len(b.periods)-1)
		b.periods[i].paysEarlier = p.paysEarlier
		b.periods[i].cover = p.cover
	}
	return replay
}

// spareBalance returns how much more of the balance a fine would have found. It is negative if sales need some of
// what the fine took, as far as the stake can replace that.
func (l *Ledger) spareBalance(f *Fine, b, replay *claimBook) NJ {
	if f.Plan.FromEarnings == f.Plan.Amount {
		return 0
	}
	spare := f.FromClaim.Issue.left
	if f.FromClaim.periods.end != 0 {
		fined := replay.with([]claimChange{f.FromClaim.change(f.Plan.Amount)})
		spare -= fined.upTo(f.FromClaim.Issue.periods).fold().sold
		l.reprice(b, l.planRepricing(b.supplier, max(0, min(spare, b.sold-fined.fold().sold)))) // as before any fine
	}
	s := l.suppliers.get(int(f.Plan.Supplier))
	return max(min(spare, NJ(l.balance(s.joule))), -f.Plan.FromEarnings, -l.bonded(s))
}

// retake lets spare JOULE pay what a fine didn't find, and then replace the stake that it took.
func (l *Ledger) retake(f *Fine, balance, stake NJ) {
	lacking := f.Plan.Amount - f.Plan.Taken()
	fromBalance := max(0, min(lacking, balance))
	toStake := min(f.Plan.FromStake, balance-fromBalance)
	fromStake := max(0, min(lacking-fromBalance, stake+min(0, toStake)))
	f.Plan.FromEarnings += fromBalance + toStake
	f.Plan.FromStake += fromStake - toStake
	f.FromClaim.Issue.left -= fromBalance + toStake
	f.FromClaim.Issue.added += fromBalance + fromStake

	s := l.suppliers.get(int(f.Plan.Supplier))
	t := Transfer{Reason: ReasonFine, Ref: retakenRef(f.ID)}
	// A final fine's escrow is never paid out again, so JOULE that went there would be stuck.
	to := treasuryJoule
	if f.State != FineFinal && fromBalance+fromStake > 0 {
		to = l.escrowAccount()
		t.Lease = f.Plan.Lease
	}
	l.moveSome(t, s.joule, to, fromBalance)
	l.moveSome(t, s.stake, to, fromStake)
	l.moveSome(Transfer{Reason: ReasonBond, Ref: t.Ref}, s.joule, s.stake, toStake)
	l.moveSome(Transfer{Reason: ReasonFineReturn, Ref: t.Ref}, s.stake, s.joule, -toStake)
}

// raiseRemedy gives the customer its part of what a fine in escrow has taken in addition, if the remedy was all that the fine had found.
func (l *Ledger) raiseRemedy(f *Fine, before *FinePlan) {
	p := &f.Plan
	if f.State == FineFinal || p.Lease == 0 || p.Taken() == before.Taken() || before.Remedy < before.Taken() {
		return
	}
	le := l.leases.get(int(p.Lease)) // a lease with an open fine isn't forgotten
	more := min(p.Taken()-p.Remedy, l.uncompensated(p, le))
	if !f.IsReport() {
		rule, isScheduled := l.policy.Fines.rule(p.Reason)
		if !isScheduled {
			return
		}
		more = min(more, l.scheduledRemedy(rule, le)-p.Remedy)
	}
	p.Remedy += max(more, 0)
}

// replayFine adds a fine that was taken again, and ends the period of its issue as saveBook would have.
func (b *claimBook) replayFine(replay *claimBook, f *Fine, before *FinePlan) {
	change := f.FromClaim.change(f.Plan.Taken())
	if f.State == FineFinal {
		b.apply(change)
		b.remove(f.FromClaim.change(before.Taken()))
		b.fromStake = max(0, b.fromStake+f.Plan.FromStake-before.FromStake)
	}
	replay.apply(change)
	then := replay.upTo(f.FromClaim.Issue.periods)
	payouts := then.fold().last.payouts
	then.latest().paysEarlier = payouts != then.latest().payouts
	p := b.period(then.latest().number)
	p.paysEarlier = then.latest().paysEarlier
	p.cover = p.cover.atLeast(then.latest().cover)
}
