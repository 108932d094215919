package ledger

// StartPayout is the claim of a program that pays by itself (rule M13). Unlike ClaimWithdrawal, it
// needs its signature and approvals before the money leaves, and only its holder can end it. It
// repeats the withdrawal's values, so that those who sign and approve it see them.
type StartPayout struct {
	Withdrawal WithdrawalID
	Currency   Currency
	Amount     int64
	To         string
	Operator   string // or cashier
}

func (*StartPayout) Kind() CommandKind { return KindStartPayout }

func (c *StartPayout) Fields(f *Fields) {
	Num(f, "withdrawal", &c.Withdrawal)
	Num(f, "currency", &c.Currency)
	Num(f, "amount", &c.Amount)
	f.Text("to", &c.To)
	f.Text("operator", &c.Operator)
}

// StartedPayout marks a claim that a StartPayout made.
type StartedPayout struct{ Withdrawal WithdrawalID }

// Fields implements Lister.
func (p *StartedPayout) Fields(f *Fields) { Num(f, "withdrawal", &p.Withdrawal) }

func (p StartedPayout) rowID() uint32 { return uint32(p.Withdrawal) }

func (l *Ledger) checkStarted(ck *check, p StartedPayout) {
	if l.ClaimedBy(p.Withdrawal) == "" {
		ck.failf("withdrawal %d has no claim", p.Withdrawal)
	}
}

func (l *Ledger) startPayout(c *StartPayout) Result {
	if w, ok := l.Withdrawal(c.Withdrawal); ok && (w.Currency != c.Currency || w.Amount != c.Amount || w.To != c.To) {
		return refuse(CodeInvalid, "currency, amount, to: withdrawal %d is %s to %s, got %d to %s", w.ID, money(w.Amount, w.Currency), quote(w.To), c.Amount, quote(c.To))
	}
	res := l.claimWithdrawal(&ClaimWithdrawal{Withdrawal: c.Withdrawal, Operator: c.Operator})
	if res.Code == CodeOK {
		l.started.put(StartedPayout{c.Withdrawal})
	}
	return res
}

// StartedBy returns who holds a withdrawal by a StartPayout, or "".
func (l *Ledger) StartedBy(id WithdrawalID) string {
	if _, ok := l.started.get(uint32(id)); ok {
		return l.ClaimedBy(id)
	}
	return ""
}

// confirmsOwnPayout reports whether an order only records a payout that was approved at its start.
func (l *Ledger) confirmsOwnPayout(o *Order) bool {
	c, ok := Unwrap(o.Command).(*ConfirmWithdrawal)
	return ok && o.By != "" && l.StartedBy(c.Withdrawal) == o.By
}

// checkOthersPayouts refuses an order that ends a payout which somebody else has started: only they
// know whether the money is on its way. Revoking their access lifts that.
func (l *Ledger) checkOthersPayouts(now Time, o *Order) Result {
	if o.By == "" {
		return Result{}
	}
	for _, id := range endedBy(Unwrap(o.Command)) {
		if holder, ok := l.Person(l.StartedBy(id)); ok && holder.Name != o.By && holder.Barred(now) == "" {
			return refuse(CodeForbidden, "withdrawal %d is being paid automatically by %q: nobody else can end it while they have access", id, holder.Name)
		}
	}
	return Result{}
}

// endedBy returns the withdrawals that a command confirms or fails.
func endedBy(cmd Command) []WithdrawalID {
	switch c := cmd.(type) {
	case *ConfirmWithdrawal:
		return []WithdrawalID{c.Withdrawal}
	case *FailWithdrawal:
		return []WithdrawalID{c.Withdrawal}
	case *ConfirmBatch:
		return c.Withdrawals
	}
	return nil
}
