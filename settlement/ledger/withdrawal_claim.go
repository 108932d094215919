package ledger

// ClaimWithdrawal says who is about to pay a withdrawal. From then on nobody can cancel or claim
// it, so it isn't paid twice. The claim ends when the withdrawal is confirmed or fails.
type ClaimWithdrawal struct {
	Withdrawal WithdrawalID
	Operator   string // or cashier
}

func (*ClaimWithdrawal) Kind() CommandKind { return KindClaimWithdrawal }

func (c *ClaimWithdrawal) Fields(f *Fields) {
	Num(f, "withdrawal", &c.Withdrawal)
	f.Text("operator", &c.Operator)
}

func (c ClaimWithdrawal) rowID() uint32 { return uint32(c.Withdrawal) }

// CancelWithdrawal gives back a withdrawal that nobody has claimed. It ends as failed, with the
// reason WhyCancelled.
type CancelWithdrawal struct{ Withdrawal WithdrawalID }

// WhyCancelled is the Text of a cancelled withdrawal.
const WhyCancelled = "cancelled"

func (*CancelWithdrawal) Kind() CommandKind { return KindCancelWithdrawal }

func (c *CancelWithdrawal) Fields(f *Fields) { Num(f, "withdrawal", &c.Withdrawal) }

// ClaimedBy returns who is paying a withdrawal, or "".
func (l *Ledger) ClaimedBy(id WithdrawalID) string {
	c, _ := l.claimed.get(uint32(id))
	return c.Operator
}

// unclaimed returns a withdrawal if it is only requested.
func (l *Ledger) unclaimed(id WithdrawalID) (Withdrawal, Result) {
	w, ok := l.Withdrawal(id)
	switch {
	case !ok:
		return w, refuse(CodeNotFound, "withdrawal %d not found", id)
	case w.State == WithdrawalConfirmed:
		return w, refuse(CodeClosed, "withdrawal %d is paid, with reference %s", id, quote(w.Text))
	case w.State == WithdrawalFailed:
		return w, refuse(CodeClosed, "withdrawal %d was given back: %s", id, quote(w.Text))
	case l.ClaimedBy(id) != "":
		return w, refuse(CodeClosed, "withdrawal %d is being paid by %q", id, l.ClaimedBy(id))
	}
	return w, Result{}
}

func checkClaim(ck *check, c ClaimWithdrawal) { ck.text("operator", c.Operator, NameBytesMax) }

func (l *Ledger) claimWithdrawal(c *ClaimWithdrawal) Result {
	var ck check
	checkClaim(&ck, *c)
	if res, ok := ck.result(); !ok {
		return res
	}
	w, res := l.unclaimed(c.Withdrawal)
	if res.Code != CodeOK {
		return res
	}
	if res := l.checkNotHeld(); res.Code != CodeOK {
		return res
	}
	if why := l.PayoutBlocked(l.now, &w); why != "" && l.follows(RevisionScopedKeys) {
		return refuse(CodeInsufficient, "withdrawal %d can't be paid now: %s", w.ID, why)
	}
	l.claimed.put(*c)
	return Result{ID: uint64(c.Withdrawal)}
}

func (l *Ledger) cancelWithdrawal(c *CancelWithdrawal) Result {
	w, res := l.unclaimed(c.Withdrawal)
	if res.Code != CodeOK {
		return res
	}
	if res := l.checkNotHeld(); res.Code != CodeOK { // it may have been paid
		return res
	}
	if last, ok := l.LastRecovery(); ok && uint32(w.ID) <= last.Withdrawals.Last {
		return refuse(CodeClosed, "withdrawal %d is from before a recovery, and its money may be on its way: only an operator can give it back", w.ID)
	}
	if a := l.accounts.get(int(w.Account)); a.kind == accountCustomer && l.status(CustomerID(a.party)) == CustomerClosed {
		return l.refuseInactive(CodeClosed, CustomerID(a.party))
	}
	return l.endWithdrawal(w.ID, WithdrawalFailed, WhyCancelled)
}

// failsOthersClaim reports whether an order gives back a withdrawal that somebody else is paying.
func (l *Ledger) failsOthersClaim(o *Order) bool {
	c, ok := o.Command.(*FailWithdrawal)
	return ok && l.ClaimedBy(c.Withdrawal) != "" && l.ClaimedBy(c.Withdrawal) != o.By
}
