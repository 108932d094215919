package ledger

import (
	"iter"
	"slices"
)

// SetPayoutAddress remembers where a party's withdrawals go if they name no destination.
type SetPayoutAddress struct {
	Party    Party
	Name     string
	Currency Currency
	To       string // "": forget the address
	AutoFrom int64  // the balance from which a supplier's payout is requested automatically; 0: never
}

func (*SetPayoutAddress) Kind() CommandKind { return KindSetPayoutAddress }

func (c *SetPayoutAddress) Fields(f *Fields) {
	Num(f, "party", &c.Party)
	f.Text("name", &c.Name)
	Num(f, "currency", &c.Currency)
	f.Text("to", &c.To)
	Num(f, "auto_from", &c.AutoFrom)
}

// RequestDuePayout requests all that is payable of an account, if its owner's setting says so. It names
// neither amount nor address, so the leader may give it without a signature.
type RequestDuePayout struct{ Account AccountID }

func (*RequestDuePayout) Kind() CommandKind { return KindRequestDuePayout }

func (c *RequestDuePayout) Fields(f *Fields) { Num(f, "account", &c.Account) }

// PayoutAddress is an account's remembered address.
type PayoutAddress struct {
	Account  AccountID
	To       string
	AutoFrom int64
	Open     WithdrawalID // the automatic request that hasn't ended; 0: none
}

func (a PayoutAddress) rowID() uint32 { return uint32(a.Account) }

// Fields implements Lister.
func (a *PayoutAddress) Fields(f *Fields) {
	Num(f, "account", &a.Account)
	f.Text("to", &a.To)
	Num(f, "auto_from", &a.AutoFrom)
	Num(f, "open", &a.Open)
}

func (l *Ledger) checkPayoutAddress(ck *check, a PayoutAddress) {
	ck.text("to", a.To, RefBytesMax)
	if party, _ := l.Owner(a.Account); a.AutoFrom < 0 || a.AutoFrom > 0 && party != PartySupplier {
		ck.failf("auto_from must be 0, or above for a supplier, got %d", a.AutoFrom)
	}
}

func (l *Ledger) setPayoutAddress(c *SetPayoutAddress) Result {
	a, res := l.PayoutAddress(c.Party, c.Name, c.Currency)
	if res.Code != CodeOK {
		return res
	}
	if c.To == "" && c.AutoFrom == 0 {
		l.addresses.remove(a.rowID())
		return Result{}
	}
	a.To, a.AutoFrom = c.To, c.AutoFrom
	var ck check
	isSale := l.isSale(c.Party, c.Currency)
	if isSale && c.AutoFrom != 0 {
		ck.failf("auto_from must be 0 for payouts in USD, which aren't automatic, got %d", c.AutoFrom)
	}
	l.checkPayoutAddress(&ck, a)
	if res, ok := ck.result(); !ok {
		return res
	}
	if isSale {
		id, _ := supplierNamed(l, c.Name)
		a.Account = l.dollarAccount(id)
	}
	l.addresses.put(a)
	return Result{}
}

// PayoutAddress returns a party's remembered address; To is "" if it has none. Account is 0 for
// a supplier's USD account that isn't opened yet.
func (l *Ledger) PayoutAddress(party Party, name string, cur Currency) (PayoutAddress, Result) {
	account, res := l.payoutAccount(party, name, cur)
	a, _ := l.addresses.get(uint32(account))
	a.Account = account
	return a, res
}

func (l *Ledger) payoutAccount(party Party, name string, cur Currency) (AccountID, Result) {
	var ck check
	if l.isSale(party, cur) {
		id, res := l.checkedSupplier(&ck, name)
		s, _ := rowOf(&l.suppliers, id)
		return s.usd, res
	}
	ck.party(party, name, cur)
	if res, ok := ck.result(); !ok {
		return 0, res
	}
	return l.payer(party, name, cur, 0)
}

// PayoutAddresses yields the remembered addresses in a currency, of the accounts above after.
func (l *Ledger) PayoutAddresses(cur Currency, after AccountID) iter.Seq[PayoutAddress] {
	return func(yield func(PayoutAddress) bool) {
		first, _ := l.addresses.search(uint32(after))
		for _, a := range l.addresses[first:] {
			if a.Account > after && l.accounts.get(int(a.Account)).currency == cur && !yield(a) {
				return
			}
		}
	}
}

// Owner returns the customer or supplier whose balance an account is, or else the treasury.
func (l *Ledger) Owner(id AccountID) (Party, string) {
	switch a, _ := rowOf(&l.accounts, id); a.kind {
	case accountCustomer:
		return PartyCustomer, l.customerName(CustomerID(a.party))
	case accountSupplier:
		return PartySupplier, l.supplierName(SupplierID(a.party))
	}
	return PartyTreasury, ""
}

func (l *Ledger) supplierOf(id AccountID) SupplierID {
	return SupplierID(l.accounts.get(int(id)).party)
}

// payoutDue reports whether an automatic payout is due.
func (l *Ledger) payoutDue(a PayoutAddress) bool {
	if l.payoutsHeld || a.AutoFrom == 0 || a.Open != 0 || l.balance(a.Account) < a.AutoFrom {
		return false
	}
	return int64(l.Payable(l.now, l.supplierOf(a.Account))) >= a.AutoFrom
}

// DuePayouts returns the addresses for which RequestDuePayout would succeed.
func (l *Ledger) DuePayouts() []PayoutAddress {
	return slices.DeleteFunc(slices.Clone(l.addresses), func(a PayoutAddress) bool { return !l.payoutDue(a) })
}

func (l *Ledger) requestDuePayout(c *RequestDuePayout) Result {
	a, _ := l.addresses.get(uint32(c.Account))
	if !l.payoutDue(a) {
		return refuse(CodeNotFound, "no payout of account %d is due", c.Account)
	}
	party, name := l.Owner(a.Account)
	payable := l.Payable(l.now, l.supplierOf(a.Account))
	res := l.requestWithdrawal(&RequestWithdrawal{Party: party, Name: name, Currency: JOULE, Amount: int64(payable), To: a.To})
	a.Open = WithdrawalID(res.ID)
	l.addresses.put(a)
	return res
}

// endAutomatic allows the next automatic request once w has ended. If w came back, it turns them
// off instead: the same money would go to the same address again at once.
func (l *Ledger) endAutomatic(w *Withdrawal) {
	a, ok := l.addresses.get(uint32(w.Account))
	if !ok {
		return
	}
	if a.Open == w.ID {
		a.Open = 0
	}
	if w.State == WithdrawalFailed && w.To == a.To {
		a.AutoFrom = 0
	}
	l.addresses.put(a)
}
