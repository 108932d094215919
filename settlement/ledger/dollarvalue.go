package ledger

import (
	"slices"
	"sort"
)

// This file says what fines and holds are worth. Those amounts don't depend on the claim (rule M20).

func (c DollarClaim) isEmpty() bool { return c == DollarClaim{} }

func areValid(claims ...DollarClaim) bool {
	return !slices.ContainsFunc(claims, func(c DollarClaim) bool { return c.Amount < 0 || c.Dollars < 0 })
}

func (c DollarClaim) minus(taken DollarClaim) DollarClaim {
	return DollarClaim{Amount: max(0, c.Amount-taken.Amount), Dollars: max(0, c.Dollars-taken.Dollars)}
}

func (c DollarClaim) plus(more DollarClaim) DollarClaim {
	return DollarClaim{Amount: NJ(addSat(int64(c.Amount), int64(more.Amount))), Dollars: plus(c.Dollars, more.Dollars)}
}

func (c DollarClaim) atMost(most DollarClaim) DollarClaim {
	return DollarClaim{Amount: min(c.Amount, most.Amount), Dollars: min(c.Dollars, most.Dollars)}
}

func (c DollarClaim) atLeast(least DollarClaim) DollarClaim {
	return DollarClaim{Amount: max(c.Amount, least.Amount), Dollars: max(c.Dollars, least.Dollars)}
}

// jouleOf returns the JOULE of so many of a claim's USD, rounded up.
func (c DollarClaim) jouleOf(dollars NUSD) NJ {
	switch {
	case dollars <= 0:
		return 0
	case dollars >= c.Dollars:
		return c.Amount
	}
	return scaleUp(c.Amount, dollars, c.Dollars)
}

func (c DollarClaim) times(part, whole int64) DollarClaim {
	return DollarClaim{Amount: scale(c.Amount, part, whole), Dollars: scale(c.Dollars, part, whole)}
}

// rate returns the USD per JOULE, or 0 if the claim lacks either.
func (c DollarClaim) rate() NUSD {
	if c.Amount == 0 {
		return 0
	}
	return scale(c.Dollars, nano, c.Amount)
}

// penaltyDollars returns the value of a fine's JOULE: at its lease's exchange rate, or at the rate of the
// given time if there is no lease that has converted USD.
func (l *Ledger) penaltyDollars(amount NJ, lease LeaseID, at Time) NUSD {
	if le, ok := l.leaseRow(lease); ok && le.PayIn == USD && le.Paid > 0 {
		return l.withParts(lease, le).dollarsFor(amount)
	}
	end := sort.Search(len(l.rates), func(i int) bool { return l.rates[i].Set > at })
	for _, rate := range slices.Backward(l.rates[:end]) {
		if !rate.Doubtful {
			return scaleUp(rate.NUSDPerJoule, amount, nano)
		}
	}
	return l.inUSD(int64(amount), JOULE) // that rate is forgotten
}

// fineValue is what a fine's whole amount is worth to a claim. A fine takes claimed JOULE first, or a supplier could
// pay it with JOULE that it has bought cheaply.
type fineValue struct {
	earnings  DollarClaim // of a reported lease
	penalty   DollarClaim
	shares    periodShares // the proportions of the earnings
	periods   periodSpan
	granted   NJ // earnings that one correction took and another gave back, so that they have no claim
	leasePaid NJ // what a reported lease had earned when the fine was issued

	Issue fineIssue // not in Fields: snapshots have it from RevisionUndo on
}

// Fields implements Lister.
func (v *fineValue) Fields(f *Fields) {
	v.earnings.Fields(f)
	v.penalty.Fields(f)
	List(f, "shares", (*[]periodShare)(&v.shares))
	v.periods.Fields(f)
	Num(f, "granted", &v.granted)
	Num(f, "lease_paid", &v.leasePaid)
}

func (l *Ledger) valueFine(b *claimBook, p *FinePlan, issued Time) fineValue {
	v := fineValue{periods: l.periodsOf(b, p.Lease)}
	if p.Reason == FineWrongResults {
		le, earned := l.leaseEarnings(p.Lease), min(p.Amount, l.earningsOf(p.Lease))
		other := b.otherJoule(l.withPending(b).fold(), NJ(l.balance(le.supplier)))
		v.granted = max(0, min(earned-le.uncorrected(earned), other))
		v.earnings.Amount = earned - v.granted
		v.earnings.Dollars = l.penaltyDollars(v.earnings.Amount, p.Lease, issued)
		v.shares = le.sumOf(v.earnings.Amount).shares
	}
	v.penalty.Amount = p.Amount - v.earnings.Amount - v.granted
	v.penalty.Dollars = l.penaltyDollars(v.penalty.Amount, 0, issued)
	return v
}

// change returns the change for a fine that has found so much JOULE.
func (v fineValue) change(taken NJ) claimChange {
	taken -= v.granted
	d := newDeductions(v.earnings.part(taken), v.penalty.part(taken-v.earnings.Amount))
	d.uncollected = v.earnings.plus(v.penalty).minus(d.takenBack).minus(d.penalties)
	return claimChange{shares: v.shares, periods: v.periods, deductions: d}
}

// claimedPartOf leaves out a hold's earnings from the time when payouts in USD were off.
func (l *Ledger) claimedPartOf(h EarningsHold) DollarClaim {
	converted := h.Charged - h.Unconverted
	ifAllClaimed := converted - NUSD(feeOf(NJ(converted), l.policy.FeePPM))
	rounding := ifAllClaimed / 1000
	if h.Reason == HoldReport || h.Dollars >= ifAllClaimed-rounding {
		return DollarClaim{Amount: h.Amount, Dollars: h.Dollars}
	}
	return DollarClaim{Amount: scale(h.Amount, h.Dollars, ifAllClaimed), Dollars: h.Dollars}
}
