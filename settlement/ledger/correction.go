package ledger

import (
	"math"
	"slices"
)

// corrected sums what the corrections of a lease have moved, in the customer's
// favour and out of the supplier.
type corrected struct {
	toCustomer   int64 // net, in the lease's PayIn
	fromSupplier int64 // net, nJ
}

// Correct puts right what a lease was charged or paid, by new transfers that
// name what they correct; nothing is edited. All legs move or none. Result.ID
// is the correction's id.
type Correct struct {
	Lease    LeaseID
	Entry    uint64 // sequence of the entry of this lease that is corrected; whoever proposes looks it up, the audit checks it
	Legs     []CorrectionLeg
	Operator string
	Why      string
}

func (*Correct) Kind() CommandKind { return KindCorrect }

func (c *Correct) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "entry", &c.Entry)
	List(f, "legs", &c.Legs)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

// CorrectionLeg is one transfer of a correction, between two different ones of
// the lease's customer, its supplier and the treasury. Over all corrections of
// a lease, its customer gets no more than it paid, and its supplier gives back
// no more than it got.
type CorrectionLeg struct {
	From, To Party
	Currency Currency // a supplier has JOULE only
	Amount   int64
}

func (l *CorrectionLeg) Fields(f *Fields) {
	Num(f, "from", &l.From)
	Num(f, "to", &l.To)
	Num(f, "currency", &l.Currency)
	Num(f, "amount", &l.Amount)
}

// CorrectionMade links the transfers that follow it, one a leg, to the entry
// that they correct.
type CorrectionMade struct {
	ID            CorrectionID
	Lease         LeaseID // 0: it corrects a deposit
	Corrects      uint64  // sequence of the entry
	Legs          uint32  // transfers that follow
	Operator, Why string
}

func (*CorrectionMade) Kind() EntryKind { return EntryCorrection }

func (c *CorrectionMade) Fields(f *Fields) {
	Num(f, "id", &c.ID)
	Num(f, "lease", &c.Lease)
	Num(f, "corrects", &c.Corrects)
	Num(f, "legs", &c.Legs)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

func (c *CorrectionMade) lease() LeaseID { return c.Lease }

// add counts one leg; ok is false if the sums leave int64 or go beyond what
// the lease's customer paid and its supplier got.
func (s *corrected) add(leg *CorrectionLeg, le *LeaseRow) (ok bool) {
	paid := int64(le.Charged)
	if le.PayIn == JOULE {
		paid = int64(le.Paid + le.Fee)
	}
	switch PartyCustomer {
	case leg.To:
		if leg.Amount > math.MaxInt64-max(0, s.toCustomer) {
			return false
		}
		s.toCustomer += leg.Amount
	case leg.From:
		s.toCustomer -= leg.Amount
	}
	switch PartySupplier {
	case leg.From:
		if leg.Amount > math.MaxInt64-max(0, s.fromSupplier) {
			return false
		}
		s.fromSupplier += leg.Amount
	case leg.To:
		s.fromSupplier -= leg.Amount
	}
	return s.toCustomer <= paid && s.toCustomer > -math.MaxInt64/2 &&
		s.fromSupplier <= int64(le.Paid) && s.fromSupplier > -math.MaxInt64/2
}

// takenBy returns what further legs take from the supplier, or 0 if add refuses one.
func (s *corrected) takenBy(legs []CorrectionLeg, le *LeaseRow) NJ {
	after := *s
	for i := range legs {
		if !after.add(&legs[i], le) {
			return 0
		}
	}
	return NJ(after.fromSupplier - s.fromSupplier)
}

func (c *Correct) validate() (Result, bool) {
	var ck check
	if n := len(c.Legs); n == 0 || n > CorrectionLegsMax {
		ck.failf("legs must be 1 to %d, got %d", CorrectionLegsMax, n)
	}
	for i := range c.Legs {
		leg := &c.Legs[i]
		for _, p := range []Party{leg.From, leg.To} {
			if p < PartyCustomer || p > PartyTreasury {
				ck.failf("legs[%d]: a party must be 1 (customer), 2 (supplier) or 3 (treasury), got %d", i, p)
			}
		}
		if leg.From == leg.To {
			ck.failf("legs[%d]: from and to must differ, got %d twice", i, leg.From)
		}
		ck.currency("legs.currency", leg.Currency)
		if leg.Currency == USD && (leg.From == PartySupplier || leg.To == PartySupplier) {
			ck.failf("legs[%d]: currency must be JOULE for a supplier, got USD", i)
		}
		ck.amount("legs.amount", leg.Amount)
	}
	ck.name("operator", c.Operator)
	ck.text("why", c.Why, WhyBytesMax)
	return ck.result()
}

// correct moves all legs or none. The entry that it corrects is in the journal,
// which the ledger does not read: that it concerns the lease is for the audit
// to see.
func (l *Ledger) correct(c *Correct) Result {
	if res, ok := c.validate(); !ok {
		return res
	}
	le, ok := l.correctable(c.Lease)
	if !ok {
		return l.noLease(c.Lease)
	}
	if c.Entry == 0 || c.Entry > l.entryCount {
		return refuse(CodeNotFound, "entry %d not found, the last is %d", c.Entry, l.entryCount)
	}
	sums := l.corrected[c.Lease]
	transfers := make([]Transfer, 0, CorrectionLegsMax)
	supplier, taken := l.supplierOf(le.supplier), sums.takenBy(c.Legs, le)
	book := l.correctedBook(c.Lease, l.withParts(c.Lease, le), taken)
	var repriced repricing
	if taken > 0 {
		repriced = l.planRepricing(supplier, min(l.dueBack(book), taken))
	}
	left := map[AccountID]int64{ // never ranged over
		le.supplier:   l.balance(le.supplier) + int64(repriced.total),
		treasuryJoule: l.balance(treasuryJoule) - int64(repriced.treasury),
	}
	for i := range c.Legs {
		leg := &c.Legs[i]
		if leg.Currency != le.PayIn && (leg.From == PartyCustomer || leg.To == PartyCustomer) {
			return refuse(CodeInvalid, "legs[%d]: lease %d was paid in %s, a leg of its customer must be too",
				i, c.Lease, unit(le.PayIn))
		}
		if !sums.add(leg, le) {
			return refuse(CodeInsufficient, "legs[%d]: %s is more than is left of what lease %d charged its customer or paid its supplier",
				i, money(leg.Amount, leg.Currency), c.Lease)
		}
		t := Transfer{Debit: l.partyOf(le, leg.From, leg.Currency), Credit: l.partyOf(le, leg.To, leg.Currency),
			Amount: leg.Amount, Reason: ReasonCorrect, Lease: c.Lease}
		for _, id := range []AccountID{t.Debit, t.Credit} {
			if _, ok := left[id]; !ok {
				left[id] = l.balance(id)
			}
		}
		if left[t.Debit] < t.Amount {
			return refuse(CodeInsufficient, "legs[%d]: account %q has %s, amount is %s",
				i, l.accountName(t.Debit), money(left[t.Debit], leg.Currency), money(t.Amount, leg.Currency))
		}
		left[t.Debit] -= t.Amount
		left[t.Credit] += t.Amount
		transfers = append(transfers, t)
	}
	if res := l.checkNotFined(c.Lease, taken); res.Code != CodeOK {
		return res
	}
	if res := l.checkNoWait(l.now, book); taken > 0 && res.Code != CodeOK {
		return res
	}
	claim := l.DollarClaim(supplier).less(taken, le)
	if book != nil {
		claim = l.claimOf(book)
	}
	if treasury, moved := left[treasuryUSD]; moved {
		claimed := l.claimedDollars - l.DollarClaim(supplier).Dollars + claim.Dollars
		if res := checkCover(treasury, claimed); res.Code != CodeOK {
			return res
		}
	}
	if book != nil {
		l.reprice(book, repriced)
	}
	l.setClaim(supplier, claim)
	recoveredBefore := l.recovered(l.withParts(c.Lease, le))
	ended := l.reduceHolds(c.Lease, l.withParts(c.Lease, le), taken)
	l.takeFromParts(c.Lease, taken)
	i, row := l.corrections.add()
	id := CorrectionID(i)
	*row = Correction{ID: id, Lease: c.Lease, Corrects: c.Entry, At: l.now, Legs: slices.Clone(c.Legs), Operator: c.Operator, Why: c.Why}
	l.corrected[c.Lease] = sums
	l.noteRecovered(l.withParts(c.Lease, le), ended, recoveredBefore)
	l.note(&CorrectionMade{ID: id, Lease: c.Lease, Corrects: c.Entry, Legs: uint32(len(transfers)),
		Operator: c.Operator, Why: c.Why})
	for i := range transfers {
		transfers[i].Ref = ref("correction", id)
		l.transfer(&transfers[i])
	}
	if book != nil {
		l.settleBook(book, max(taken, -taken)-max(0, repriced.total)) // the legs may have brought the treasury the JOULE that it lacked
	}
	l.treasuryGained()
	return Result{ID: uint64(id)}
}

// checkNotFined refuses to take back earnings that the fine of a report has taken. In the other order, the
// fine leaves out what a correction has taken.
func (l *Ledger) checkNotFined(id LeaseID, taken NJ) Result {
	f, _ := l.ReportOf(id)
	issued := f.State == FineInEscrow || f.State == FineAppealed || f.State == FineFinal
	if !l.follows(RevisionClaims) || !issued || !l.leases.has(uint64(id)) {
		return Result{}
	}
	if left := max(0, l.earningsOf(id)-f.Plan.Taken()); taken > left {
		return refuse(CodeInsufficient, "legs: fine %d has left %s of the earnings of lease %d, amount is %s",
			f.ID, money(int64(left), JOULE), id, money(int64(taken), JOULE))
	}
	return Result{}
}

// partyOf is the account of a party to a lease.
func (l *Ledger) partyOf(le *LeaseRow, party Party, cur Currency) AccountID {
	switch party {
	case PartyCustomer:
		return le.balance()
	case PartySupplier:
		return le.supplier
	}
	return treasury(cur)
}

// CorrectionCount returns how many corrections there are; ids run from 1 to it.
func (l *Ledger) CorrectionCount() CorrectionID { return CorrectionID(l.corrections.len()) }

// Correction returns a correction. Its legs may not be changed.
func (l *Ledger) Correction(id CorrectionID) (Correction, bool) { return rowOf(&l.corrections, id) }
