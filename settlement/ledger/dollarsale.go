package ledger

import "fmt"

// A supplier's withdrawal in USD sells a part of its claim (rule M19). The treasury's USD passes through the
// supplier's USD account into an ordinary withdrawal, so that account is always empty. The JOULE waits in
// the account "withdrawing". It goes to the treasury once the withdrawal is paid, and back if that fails.

// Sale is the JOULE that an open withdrawal in USD sells.
type Sale struct {
	Withdrawal WithdrawalID
	Amount     NJ
}

func (s Sale) rowID() uint32 { return uint32(s.Withdrawal) }

// Fields implements Lister.
func (s *Sale) Fields(f *Fields) {
	Num(f, "withdrawal", &s.Withdrawal)
	Num(f, "amount", &s.Amount)
}

// EarningsSold records a sale. Its transfers follow it, and then its withdrawal.
type EarningsSold struct {
	Sale
	Supplier SupplierID
	Dollars  NUSD
}

// Kind implements Fact.
func (*EarningsSold) Kind() EntryKind { return EntryEarningsSold }

// Fields implements Fact.
func (s *EarningsSold) Fields(f *Fields) {
	s.Sale.Fields(f)
	Num(f, "supplier", &s.Supplier)
	Num(f, "dollars", &s.Dollars)
}

// isSale reports whether a party's withdrawals in a currency sell its earnings.
func (l *Ledger) isSale(party Party, cur Currency) bool {
	return party == PartySupplier && cur == USD && l.follows(RevisionDollars)
}

// dollarAccount returns a supplier's USD account, which it opens if need be.
func (l *Ledger) dollarAccount(id SupplierID) AccountID {
	s := l.suppliers.edit(int(id))
	if s.usd == 0 {
		s.usd = l.openAccount(accountSupplier, uint32(id), l.supplierName(id), USD)
	}
	return s.usd
}

// PayableDollars returns how much USD a supplier may withdraw at a time. It can sell only JOULE that is
// payable, and that no fine in escrow would take. Held earnings can't be sold, even if the stake covers their hold.
func (l *Ledger) PayableDollars(now Time, id SupplierID) NUSD {
	claim := l.DollarClaim(id)
	if claim.Dollars == 0 || l.Suspended(id) || l.PayoutsWait(now, id) != "" {
		return 0
	}
	if b := l.bookOf(id); b != nil {
		return min(l.sellableDollars(id), l.unheldDollars(now, b))
	}
	afterFines := claim
	for _, f := range l.finesInEscrow(id) {
		afterFines = afterFines.less(f.Plan.Taken(), l.reportedLease(f))
	}
	sellable := claim.part(min(l.Payable(now, id), afterFines.Amount))
	unheld := afterFines.Dollars - l.heldDollars(now, id)
	return max(0, min(sellable.Dollars, unheld))
}

func (l *Ledger) heldDollars(now Time, id SupplierID) (sum NUSD) {
	for _, h := range l.EarningsHolds(now, id) {
		sum = plus(sum, h.Dollars)
	}
	return sum
}

func (l *Ledger) checkPayableDollars(id SupplierID, amount NUSD) Result {
	payable, claim := l.PayableDollars(l.now, id), l.DollarClaim(id)
	if amount <= payable {
		return Result{}
	}
	if res := l.checkNotSuspended(id); res.Code != CodeOK {
		return res
	}
	if res := l.checkNoWait(l.now, l.bookOf(id)); res.Code != CodeOK {
		return res
	}
	if !l.dollarPayouts && claim.Dollars == 0 {
		return refuse(CodeInvalid, "currency must be JOULE for a supplier, got USD: the operator hasn't turned on payouts in USD (`joule policy dollars on`)")
	}
	why := "only earnings from customers' USD can be sold"
	if amount <= claim.Dollars {
		why = "the rest is held, fined or at stake"
	}
	return refuse(CodeInsufficient, "supplier %q can withdraw %s now, amount is %s: %s, see `joule earnings`",
		l.supplierName(id), money(int64(payable), USD), money(int64(amount), USD), why)
}

// requestDollars is requestWithdrawal for a supplier's USD.
func (l *Ledger) requestDollars(c *RequestWithdrawal) Result {
	var ck check
	ck.amount("amount", c.Amount)
	ck.text("to", c.To, RefBytesMax)
	id, res := l.checkedSupplier(&ck, c.Name)
	if res.Code != CodeOK {
		return res
	}
	if res := l.checkNotHeld(); res.Code != CodeOK {
		return res
	}
	if res := l.checkPayableDollars(id, NUSD(c.Amount)); res.Code != CodeOK {
		return res
	}
	return l.openSale(id, c)
}

// recordDollars is withdraw for a supplier's USD. The money has left, so no hold stops it. It becomes a confirmed withdrawal.
func (l *Ledger) recordDollars(c *Withdraw) Result {
	var ck check
	ck.amount("amount", c.Amount)
	ck.text("ref", c.Ref, RefBytesMax)
	id, res := l.checkedSupplier(&ck, c.Name)
	if res.Code != CodeOK {
		return res
	}
	sellable := l.sellableDollars(id)
	if NUSD(c.Amount) > sellable {
		return refuse(CodeInsufficient, "the balance of supplier %q can be sold for %s, amount is %s", c.Name, money(int64(sellable), USD), money(c.Amount, USD))
	}
	res = l.openSale(id, &RequestWithdrawal{Party: c.Party, Name: c.Name, Currency: USD, Amount: c.Amount, To: "recorded after it was paid"})
	return l.endWithdrawal(WithdrawalID(res.ID), WithdrawalConfirmed, c.Ref)
}

// openSale carries out a request that was checked.
func (l *Ledger) openSale(id SupplierID, c *RequestWithdrawal) Result {
	dollars, claim := NUSD(c.Amount), l.DollarClaim(id)
	sale := Sale{Withdrawal: l.WithdrawalCount() + 1, Amount: claim.jouleOf(dollars)}
	b := l.bookOf(id)
	if b != nil {
		sale.Amount = max(0, l.withPending(b).fold().soldWith(dollars)-b.sold)
	}
	l.sales.put(sale)
	l.setClaim(id, DollarClaim{Amount: claim.Amount - sale.Amount, Dollars: claim.Dollars - dollars})

	account, waiting := l.dollarAccount(id), l.withdrawingAccount(JOULE)
	reference := ref("withdrawal", sale.Withdrawal)
	l.note(&EarningsSold{Sale: sale, Supplier: id, Dollars: dollars})
	l.moveSome(Transfer{Reason: ReasonSell, Ref: reference}, l.suppliers.get(int(id)).joule, waiting, sale.Amount)
	l.transfer(&Transfer{Debit: treasuryUSD, Credit: account, Amount: c.Amount, Reason: ReasonSell, Ref: reference})
	res := l.openWithdrawal(account, c)
	if b != nil {
		l.withdrawals.edit(int(sale.Withdrawal)).Periods = onlyPeriod(b.latest().number)
		b.sold += sale.Amount
		l.saveBook(b)
	}
	return res
}

// endSale completes or undoes the sale of a withdrawal that has ended, if it has one.
func (l *Ledger) endSale(w *Withdrawal) {
	sale, ok := l.sales.get(uint32(w.ID))
	if !ok {
		return
	}
	l.sales.remove(sale.rowID())
	waiting, reference := l.withdrawingAccount(JOULE), ref("withdrawal", w.ID)
	id := l.supplierOf(w.Account)
	b := l.bookOf(id)
	isInBook := b != nil && w.Periods.end != 0
	if w.State == WithdrawalConfirmed {
		if isInBook {
			b.apply(saleChange(w))
			l.saveBook(b)
		}
		l.moveSome(Transfer{Reason: ReasonSell, Ref: reference}, waiting, treasuryJoule, sale.Amount)
		l.treasuryGained()
		return
	}
	l.transfer(&Transfer{Debit: w.Account, Credit: treasuryUSD, Amount: w.Amount, Reason: ReasonSellReturn, Ref: reference})
	l.moveSome(Transfer{Reason: ReasonSellReturn, Ref: reference}, waiting, l.suppliers.get(int(id)).joule, sale.Amount)
	returned := DollarClaim{Amount: sale.Amount, Dollars: NUSD(w.Amount)}
	switch {
	case isInBook:
		b.sold -= sale.Amount
	case b != nil:
		b.periods[0].earned = b.periods[0].earned.plus(returned)
	default:
		l.setClaim(id, l.DollarClaim(id).plus(returned))
	}
	l.settleUndone(b, undone{supplier: id, began: w.Requested})
}

// blockedSale says why a supplier's open withdrawals in USD must wait, or returns "".
func (l *Ledger) blockedSale(now Time, id SupplierID) string {
	held := l.heldDollars(now, id)
	if !l.holdsOverdraw(now, id) {
		return ""
	}
	return fmt.Sprintf("earnings of %s of supplier %q are held, and this withdrawal has some of them: cancel it, and request less",
		money(int64(held), USD), l.supplierName(id))
}

func (l *Ledger) checkSale(ck *check, s Sale) {
	w, _ := l.Withdrawal(s.Withdrawal)
	party, _ := l.Owner(w.Account)
	if w.State != WithdrawalOpen || !l.isSale(party, w.Currency) || s.Amount < 0 || s.Amount == 0 && !l.follows(RevisionClaims) {
		ck.failf("withdrawal %d can't sell %d nJ", s.Withdrawal, s.Amount)
	}
}
