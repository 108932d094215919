package ledger_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// releaseOffice needs two operators above 100 USD. Its supplier has earned 5,000 USD from a card payment.
func releaseOffice(t *testing.T) office {
	o := office{cardBench(t, &ledger.SecondRevision{})}
	o.must(&ledger.SetDollarPayouts{On: true})
	o.deposit("card", 6000, 120)
	o.spend("dc-1", 5000)
	o.must(ledgertest.Grant("ann", ledger.RoleOperator, ""))
	o.must(ledgertest.Grant("bob", ledger.RoleOperator, ""))
	o.must(ledgertest.Grant("till", ledger.RoleCashier, ""))
	return o
}

func TestO2_WhatMakesMoneyPayableNeedsApproval(t *testing.T) {
	chargeback := func(o office) {
		c := reversal("dispute", 6000)
		c.Deposits[0].Amount = 6000 * usd
		o.must(c)
	}
	dispute := func(o office) {
		o.must(&ledger.RestrictPayouts{Customer: "acme", Ref: "inquiry", Until: ledger.UntilLifted})
		o.now += 121 * oneDay
	}
	report := func(o office) {
		o.must(&ledger.RestrictPayouts{Customer: "acme", Ref: "card"})
		o.report(1)
	}
	cheapReport := func(o office) {
		report(o)
		o.must(&ledger.SetRate{NUSDPerJoule: 100_000}) // the JOULE is worth 10 USD now
	}
	cheapFine := func(o office) {
		cheapReport(o)
		o.must(o.upholding(1, "ann"))
		o.must(&ledger.ApproveFine{Fine: 1, Operator: "bob"})
	}
	for name, c := range map[string]struct {
		before func(office)
		cmd    ledger.Command
	}{
		"a release of held earnings":   {chargeback, &ledger.RestrictPayouts{Customer: "acme", Ref: ledger.EarningsRefPrefix + "west-dc"}},
		"the end of a waiting period":  {nil, &ledger.RestrictPayouts{Customer: "acme", Ref: "card"}},
		"a shorter waiting period":     {nil, &ledger.RestrictPayouts{Customer: "acme", Ref: "card", Amount: 6000 * usd, Until: 1}},
		"a waiting period of one cent": {nil, &ledger.RestrictPayouts{Customer: "acme", Ref: "card", Amount: cent, Until: 200 * oneDay}},
		"the end of a dispute":         {dispute, &ledger.RestrictPayouts{Customer: "acme", Ref: "inquiry"}},
		"the rejection of a report":    {report, &ledger.VoidFine{Fine: 1, Operator: "ann", Why: "w"}},
		"a report of cheap JOULE":      {cheapReport, &ledger.VoidFine{Fine: 1, Operator: "ann", Why: "w"}},
		"a fine of cheap JOULE":        {cheapFine, &ledger.VoidFine{Fine: 1, Operator: "ann", Why: "w"}},
	} {
		t.Run(name, func(t *testing.T) {
			o := releaseOffice(t)
			if c.before != nil {
				c.before(o)
			}
			o.must(&ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd}})
			if name != "the end of a dispute" { // the payment provider decides that
				o.apply(o.order("by the cashier", "till", c.cmd))
			}
			id := o.give("ann", c.cmd, ledger.CodeWaiting)
			if payable := o.l.Payable(o.now, 1); payable != 0 {
				t.Fatalf("%d nJ are payable without an approval", payable)
			}
			o.approve("bob", id, ledger.CodeOK)
			if o.l.Payable(o.now, 1) < 4999*20*joule {
				t.Errorf("after the approval, only %d nJ are payable", o.l.Payable(o.now, 1))
			}
		})
	}
}

func TestO2_ALongerRestrictionNeedsNoApproval(t *testing.T) {
	o := releaseOffice(t)
	o.must(&ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd}})
	o.give("ann", &ledger.RestrictPayouts{Customer: "acme", Ref: "card", Amount: 6000 * usd, Until: o.now + 200*oneDay}, ledger.CodeOK)
	o.give("till", &ledger.RestrictPayouts{Customer: "acme", Ref: "inquiry", Until: ledger.UntilLifted}, ledger.CodeOK)
	o.give("till", &ledger.RestrictPayouts{Customer: "acme", Ref: "inquiry"}, ledger.CodeOK) // the provider has closed it
}

// A stolen card is spent while the treasury has no JOULE. Whatever follows, in whatever order, its supplier gets none of it.
func TestM18_AHoldHoldsInEveryOrder(t *testing.T) {
	events := []ledger.Command{
		reversal("dispute", 100),
		&ledger.WriteOff{Customer: "acme", Operator: "ann", Why: "stolen card"},
		&ledger.Mint{Amount: 700 * joule, Ref: "a part"},
		&ledger.Mint{Amount: 1_000_000 * joule, Ref: "the rest"},
		&ledger.SetRate{NUSDPerJoule: 20_000_000},
		&ledger.BookOnce{Command: &ledger.Deposit{Customer: "acme", Currency: ledger.JOULE, Amount: 1, Ref: "dust"}},
	}
	for _, revisedLate := range []bool{false, true} {
		for _, order := range permutations(len(events)) {
			b := newBench(t, ledger.USD, ledger.Prices{Base: 60 * usd})
			b.must(ledger.RevisionHolds.Command())
			if !revisedLate {
				b.must(ledger.RevisionDollars.Command())
			}
			b.deposit("card", 100, 120)
			b.spend("dc-1", 90)
			b.must(ledger.RevisionDollars.Command())
			b.must(&ledger.SetDollarPayouts{On: true})
			var done []string
			for _, i := range order {
				b.apply(events[i]) // a write-off before the chargeback is refused
				done = append(done, fmt.Sprintf("%T", events[i]))
				if nj, nusd := b.l.Payable(b.now, 1), b.l.PayableDollars(b.now, 1); nj != 0 || nusd != 0 {
					t.Fatalf("after %v, %d nJ or %d nUSD are payable", done, nj, nusd)
				}
			}
			if b.balance("supplier/west-dc", ledger.JOULE) == 0 {
				t.Fatalf("after %v, the supplier has earned nothing", done)
			}
		}
	}
}

func permutations(n int) (all [][]int) {
	if n == 0 {
		return [][]int{nil}
	}
	for _, shorter := range permutations(n - 1) {
		for at := range n {
			all = append(all, slices.Insert(slices.Clone(shorter), at, n-1))
		}
	}
	return all
}

func TestM9_AWriteOffWaitsForWhatCanRepayTheDebt(t *testing.T) {
	b := cardBench(t, &ledger.SecondRevision{})
	b.deposit("card", 100, 120)
	b.spend("dc-1", 50)
	running := b.open("running")
	b.must(reversal("dispute", 100))
	writeOff := &ledger.WriteOff{Customer: "acme", Operator: "ann", Why: "stolen card"}
	b.refused(writeOff, ledger.CodeInsufficient)
	b.wall(running, 60_000, true)
	b.must(writeOff)
	b.wantPayable(0)
}

func TestM18_AReportStopsAutomaticPayouts(t *testing.T) {
	b := reportBench(t)
	b.report(b.spend("dc-1", 5))
	b.must(&ledger.SetPayoutAddress{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.JOULE, To: "wallet", AutoFrom: 20 * joule})
	if due := b.l.DuePayouts(); len(due) > 0 {
		t.Errorf("got %+v, want no payout due", due)
	}
}
