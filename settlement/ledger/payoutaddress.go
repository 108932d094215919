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
	l.checkPayoutAddress(&ck, a)
	res, ok := ck.result()
	if ok {
		l.addresses.put(a)
	}
	return res
}

// PayoutAddress returns a party's remembered address; To is "" if it has none.
func (l *Ledger) PayoutAddress(party Party, name string, cur Currency) (PayoutAddress, Result) {
	var ck check
	ck.party(party, name, cur)
	if res, ok := ck.result(); !ok {
		return PayoutAddress{}, res
	}
	account, res := l.payer(party, name, cur, 0)
	a, _ := l.addresses.get(uint32(account))
	a.Account = account
	return a, res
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

// payoutDue reports whether an automatic payout is due, if so much of each supplier's earnings is held.
func (l *Ledger) payoutDue(a PayoutAddress, held func(SupplierID) NJ) bool {
	if l.payoutsHeld || a.AutoFrom == 0 || a.Open != 0 {
		return false
	}
	id := l.supplierOf(a.Account)
	return int64(l.payableBeside(id, held(id))) >= a.AutoFrom
}

// DuePayouts returns the addresses for which RequestDuePayout would succeed.
func (l *Ledger) DuePayouts() []PayoutAddress {
	sums := map[SupplierID]int64{} // never ranged over
	for _, h := range l.allHolds(l.now) {
		sums[h.Supplier] = addSat(sums[h.Supplier], int64(h.Amount))
	}
	held := func(id SupplierID) NJ { return NJ(sums[id]) }
	return slices.DeleteFunc(slices.Clone(l.addresses), func(a PayoutAddress) bool { return !l.payoutDue(a, held) })
}

func (l *Ledger) requestDuePayout(c *RequestDuePayout) Result {
	a, _ := l.addresses.get(uint32(c.Account))
	if !l.payoutDue(a, func(id SupplierID) NJ { return l.heldEarnings(l.now, id) }) {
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
