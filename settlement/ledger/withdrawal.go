package ledger

import (
	"fmt"
	"slices"
)

// Party is whose balance a withdrawal takes.
type Party uint8

// The parties. Replicated numbers.
const (
	PartyCustomer Party = 1
	PartySupplier Party = 2
	PartyTreasury Party = 3
)

// Withdraw takes money out that has left already, so that its outside reference
// is known: the party's balance → external. What has still to be paid out is
// withdrawn in two phases, with RequestWithdrawal.
type Withdraw struct {
	Party    Party
	Name     string // "" for the treasury
	Currency Currency
	Amount   int64
	Ref      string
}

func (*Withdraw) Kind() CommandKind { return KindWithdraw }

func (c *Withdraw) Fields(f *Fields) {
	Num(f, "party", &c.Party)
	f.Text("name", &c.Name)
	Num(f, "currency", &c.Currency)
	Num(f, "amount", &c.Amount)
	f.Text("ref", &c.Ref)
}

// RequestWithdrawal is the first phase of taking money out: the party's
// balance → withdrawing. Result.ID is the withdrawal's id.
type RequestWithdrawal struct {
	Party    Party
	Name     string // "" for the treasury
	Currency Currency
	Amount   int64
	To       string // where it shall go, outside; "": to the remembered address
}

func (*RequestWithdrawal) Kind() CommandKind { return KindRequestWithdrawal }

func (c *RequestWithdrawal) Fields(f *Fields) {
	Num(f, "party", &c.Party)
	f.Text("name", &c.Name)
	Num(f, "currency", &c.Currency)
	Num(f, "amount", &c.Amount)
	f.Text("to", &c.To)
}

// ConfirmWithdrawal is the second phase, once the money has left: withdrawing →
// external. The same again changes nothing; with another reference it is
// refused: an outside payment is confirmed once.
type ConfirmWithdrawal struct {
	Withdrawal WithdrawalID
	Ref        string // outside reference of the payment; required
}

func (*ConfirmWithdrawal) Kind() CommandKind { return KindConfirmWithdrawal }

func (c *ConfirmWithdrawal) Fields(f *Fields) {
	Num(f, "withdrawal", &c.Withdrawal)
	f.Text("ref", &c.Ref)
}

// FailWithdrawal is the second phase of one that could not be paid out:
// withdrawing → the party's balance.
type FailWithdrawal struct {
	Withdrawal WithdrawalID
	Why        string
}

func (*FailWithdrawal) Kind() CommandKind { return KindFailWithdrawal }

func (c *FailWithdrawal) Fields(f *Fields) {
	Num(f, "withdrawal", &c.Withdrawal)
	f.Text("why", &c.Why)
}

// WithdrawalRequested records the first phase of a withdrawal; the transfer
// follows it.
type WithdrawalRequested struct {
	ID       WithdrawalID
	Account  AccountID // that pays
	Currency Currency
	Amount   int64
	To       string
}

func (*WithdrawalRequested) Kind() EntryKind { return EntryWithdrawal }

func (w *WithdrawalRequested) Fields(f *Fields) {
	Num(f, "id", &w.ID)
	Num(f, "account", &w.Account)
	Num(f, "currency", &w.Currency)
	Num(f, "amount", &w.Amount)
	f.Text("to", &w.To)
}

// WithdrawalEnded records the second phase; the transfer follows it.
type WithdrawalEnded struct {
	ID        WithdrawalID
	Confirmed bool
	Text      string // the outside reference, or why it failed
}

func (*WithdrawalEnded) Kind() EntryKind { return EntryWithdrawalEnded }

func (w *WithdrawalEnded) Fields(f *Fields) {
	Num(f, "id", &w.ID)
	f.Bool("confirmed", &w.Confirmed)
	f.Text("text", &w.Text)
}

// ref is how a transfer names what it belongs to.
func ref[N ~uint32](what string, id N) string { return fmt.Sprintf("%s/%d", what, id) }

// external is the outside's account in a currency.
func external(cur Currency) AccountID {
	if cur == JOULE {
		return externalJoule
	}
	return externalUSD
}

// treasury is the treasury's account in a currency.
func treasury(cur Currency) AccountID {
	if cur == JOULE {
		return treasuryJoule
	}
	return treasuryUSD
}

// party checks the fields of who pays.
func (c *check) party(party Party, name string, cur Currency) {
	switch party {
	case PartyCustomer, PartySupplier:
		c.name("name", name)
	case PartyTreasury:
		if name != "" {
			c.failf("name must be empty for the treasury, got %s", quote(name))
		}
	default:
		c.failf("party must be 1 (customer), 2 (supplier) or 3 (treasury), got %d", party)
	}
	c.currency("currency", cur)
	if party == PartySupplier && cur == USD {
		c.failf("currency must be JOULE for a supplier, got USD")
	}
}

// payer returns the account of a party, if it has amount.
func (l *Ledger) payer(party Party, name string, cur Currency, amount int64) (AccountID, Result) {
	from := treasury(cur)
	switch party {
	case PartyCustomer:
		id, ok := customerNamed(l, name)
		if !ok {
			return 0, refuse(CodeNotFound, "customer %q not found", name)
		}
		from = l.customers.get(int(id)).account(cur)
	case PartySupplier:
		id, ok := supplierNamed(l, name)
		if !ok {
			return 0, refuse(CodeNotFound, "supplier %q not found", name)
		}
		from = l.suppliers.get(int(id)).joule
	}
	if have := l.balance(from); have < amount {
		return 0, refuse(CodeInsufficient, "account %q has %s, amount is %s",
			l.accountName(from), money(have, cur), money(amount, cur))
	}
	if own := l.ownFunds(from); own < amount {
		return 0, refuse(CodeInsufficient, "account %q has %s beyond its credit line, amount is %s", l.accountName(from), money(own, cur), money(amount, cur))
	}
	return from, Result{}
}

func (l *Ledger) withdraw(c *Withdraw) Result {
	if l.isSale(c.Party, c.Currency) {
		return l.recordDollars(c)
	}
	var ck check
	ck.party(c.Party, c.Name, c.Currency)
	ck.amount("amount", c.Amount)
	ck.text("ref", c.Ref, RefBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	from, res := l.payer(c.Party, c.Name, c.Currency, c.Amount)
	if res.Code != CodeOK {
		return res
	}
	if res := l.checkTreasuryPayout(from, c.Amount); res.Code != CodeOK {
		return res
	}
	l.transfer(&Transfer{Debit: from, Credit: external(c.Currency), Amount: c.Amount, Reason: ReasonWithdraw, Ref: c.Ref})
	l.trimClaim(from, c.Amount, nil)
	return Result{}
}

func (l *Ledger) requestWithdrawal(c *RequestWithdrawal) Result {
	if c.To == "" { // the ledger looks it up, since a server could have a client sign a false one
		remembered, _ := l.PayoutAddress(c.Party, c.Name, c.Currency)
		c = new(*c)
		c.To = remembered.To
	}
	if l.isSale(c.Party, c.Currency) {
		return l.requestDollars(c)
	}
	var ck check
	ck.party(c.Party, c.Name, c.Currency)
	ck.amount("amount", c.Amount)
	ck.text("to", c.To, RefBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	from, res := l.payer(c.Party, c.Name, c.Currency, c.Amount)
	if res.Code != CodeOK {
		return res
	}
	if res := l.checkNotHeld(); res.Code != CodeOK {
		return res
	}
	if c.Party == PartyCustomer {
		id := CustomerID(l.accounts.get(int(from)).party)
		if l.status(id) == CustomerSuspended {
			return l.refuseInactive(CodeClosed, id)
		}
		if res, ok := l.checkNoDebt(id); !ok { // a debtor has no USD, but may have JOULE
			return res
		}
		if res := l.checkRestrictions(id, c.Currency, c.Amount); res.Code != CodeOK {
			return res
		}
	}
	if c.Party == PartySupplier {
		if res := l.checkPayable(l.supplierOf(from), c.Amount); res.Code != CodeOK {
			return res
		}
	}
	if res := l.checkTreasuryPayout(from, c.Amount); res.Code != CodeOK {
		return res
	}
	return l.openWithdrawal(from, c)
}

// openWithdrawal carries out a request that was checked.
func (l *Ledger) openWithdrawal(from AccountID, c *RequestWithdrawal) Result {
	to := l.withdrawingAccount(c.Currency)
	i, row := l.withdrawals.add()
	id := WithdrawalID(i)
	*row = Withdrawal{ID: id, Account: from, Currency: c.Currency, Amount: c.Amount, To: c.To, State: WithdrawalOpen, Requested: l.now}
	l.listWithdrawal(row)
	l.note(&WithdrawalRequested{ID: id, Account: from, Currency: c.Currency, Amount: c.Amount, To: c.To})
	l.transfer(&Transfer{Debit: from, Credit: to, Amount: c.Amount, Reason: ReasonWithdrawRequest, Ref: ref("withdrawal", id)})
	if b := l.bookOfBalance(from); b != nil {
		row.Periods = onlyPeriod(b.latest().number)
		l.saveBook(b)
	}
	return Result{ID: uint64(id)}
}

func (l *Ledger) confirmWithdrawal(c *ConfirmWithdrawal) Result {
	var ck check
	ck.text("ref", c.Ref, RefBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	return l.endWithdrawal(c.Withdrawal, WithdrawalConfirmed, c.Ref)
}

func (l *Ledger) failWithdrawal(c *FailWithdrawal) Result {
	var ck check
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	return l.endWithdrawal(c.Withdrawal, WithdrawalFailed, c.Why)
}

// endWithdrawal is the second phase. An outside payment is confirmed once, so
// ending an ended one is a conflict unless it says just the same.
func (l *Ledger) endWithdrawal(id WithdrawalID, state WithdrawalState, text string) Result {
	if !l.withdrawals.has(uint64(id)) {
		return refuse(CodeNotFound, "withdrawal %d not found", id)
	}
	w := l.withdrawals.edit(int(id))
	switch {
	case w.State == WithdrawalOpen:
	case w.State == state && w.Text == text:
		return Result{ID: uint64(id)}
	case w.State == WithdrawalConfirmed:
		return refuse(CodeClosed, "withdrawal %d was confirmed with reference %s", id, quote(w.Text))
	default:
		return refuse(CodeClosed, "withdrawal %d failed and was given back: %s", id, quote(w.Text))
	}
	w.State, w.Ended, w.Text = state, l.now, text
	l.claimed.remove(uint32(id))
	l.started.remove(uint32(id))
	l.endAutomatic(w)
	l.note(&WithdrawalEnded{ID: id, Confirmed: state == WithdrawalConfirmed, Text: text})
	t := Transfer{Debit: l.withdrawingAccount(w.Currency), Credit: w.Account, Amount: w.Amount,
		Reason: ReasonWithdrawReturn, Ref: ref("withdrawal", id)}
	if state == WithdrawalConfirmed {
		t.Credit, t.Reason, t.Ref = external(w.Currency), ReasonWithdraw, text
	}
	l.transfer(&t)
	l.endSale(w)
	if state == WithdrawalConfirmed {
		l.trimClaim(w.Account, w.Amount, w)
	} else if party, _ := l.Owner(w.Account); party == PartySupplier && w.Currency == JOULE {
		supplier := l.supplierOf(w.Account)
		l.settleUndone(l.bookOf(supplier), undone{supplier: supplier, began: w.Requested, toBalance: NJ(w.Amount)})
	}
	return Result{ID: uint64(id)}
}

// openWithdrawalsOf returns the withdrawals of an account that haven't ended.
func (l *Ledger) openWithdrawalsOf(account AccountID) []*Withdrawal {
	var open []*Withdrawal
	for _, id := range l.withdrawalsOf[account] {
		if w := l.withdrawals.get(int(id)); w.State == WithdrawalOpen {
			open = append(open, w)
		}
	}
	return open
}

// requestedOf returns the sum of an account's open withdrawals.
func (l *Ledger) requestedOf(account AccountID) (sum int64) {
	for _, w := range l.openWithdrawalsOf(account) {
		sum += w.Amount
	}
	return sum
}

// WithdrawalCount returns the highest number of a withdrawal, or that a recovery has skipped.
func (l *Ledger) WithdrawalCount() WithdrawalID { return WithdrawalID(l.withdrawals.last()) }

// Withdrawal returns a withdrawal.
func (l *Ledger) Withdrawal(id WithdrawalID) (Withdrawal, bool) {
	return l.withdrawals.find(uint64(id))
}

// rowOf returns a copy of a slab's row.
func rowOf[ID ~uint32, T any, P page[T]](s *slab[T, P], id ID) (row T, ok bool) {
	if !s.has(int(id)) {
		return row, false
	}
	return *s.get(int(id)), true
}

func (l *Ledger) listWithdrawal(w *Withdrawal) {
	l.withdrawalsOf[w.Account] = append(l.withdrawalsOf[w.Account], w.ID)
}

// NextWithdrawalOf returns the first withdrawal above after that one of some accounts pays, or a
// number above WithdrawalCount.
func (l *Ledger) NextWithdrawalOf(accounts []Account, after WithdrawalID) WithdrawalID {
	next := l.WithdrawalCount() + 1
	for _, a := range accounts {
		own := l.withdrawalsOf[a.ID]
		if at, _ := slices.BinarySearch(own, after+1); at < len(own) {
			next = min(next, own[at])
		}
	}
	return next
}

// LatestWithdrawalsOf returns at most limit withdrawals that some accounts pay, newest first.
// Unless before is 0, only those below it count.
func (l *Ledger) LatestWithdrawalsOf(accounts []Account, before WithdrawalID, limit int) []WithdrawalID {
	var latest []WithdrawalID
	for _, a := range accounts {
		own := l.withdrawalsOf[a.ID]
		if before != 0 {
			end, _ := slices.BinarySearch(own, before)
			own = own[:end]
		}
		latest = append(latest, own[max(len(own)-limit, 0):]...)
	}
	slices.Sort(latest)
	slices.Reverse(latest)
	return latest[:min(len(latest), limit)]
}
