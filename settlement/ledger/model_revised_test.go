package ledger_test

import (
	"math/big"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

// This file has what the revisions of the rules add to the model.

// revisions are in the order in which they were released.
var revisions = []ledger.Command{&ledger.ReviseRules{}, &ledger.SecondRevision{Unamended: true}, &ledger.SecondRevision{WithoutHolds: true},
	ledger.RevisionHolds.Command(), ledger.RevisionDollars.Command(), ledger.RevisionClaims.Command(), ledger.RevisionUndo.Command()}

// revise applies any revision: it may repeat an older one, or skip some.
func (d *driver) revise() {
	n := rapid.IntRange(0, len(revisions)-1).Draw(d.t, "revision")
	d.m.revision = max(d.m.revision, n+1)
	d.check(revisions[n], ledger.CodeOK)
}

// minimum is the smallest hold with which a lease runs on (rule M5).
func (m *model) minimum(le *modelLease) *big.Int {
	if m.revision == 0 {
		return sliceOf(le.slice, le.res, le.prices)
	}
	return sliceOf(min(le.slice, 10_000), le.res, le.prices)
}

// modelSpare is the part of a hold that another lease may have, in USD and in the lease's currency.
type modelSpare struct {
	le         *modelLease
	held, hold *big.Int
}

func (m *model) spare(le *modelLease) (modelSpare, bool) {
	slice := sliceOf(le.slice, le.res, le.prices)
	toppedUp := sub(le.held, le.owed()).Cmp(add(slice, slice)) > 0
	if toppedUp || le.owed().Sign() > 0 && !le.deferred {
		return modelSpare{}, false
	}
	unreported := max(0, m.now-le.opened-add(le.billed[0], le.standby[0]).Int64())
	keep := add(add(le.owed(), m.minimum(le)), sliceOf(min(unreported, ledger.SliceMsMax), le.res, le.prices))
	s := modelSpare{le, sub(le.held, keep), sub(le.hold, m.need(le, keep))}
	return s, s.held.Sign() > 0 && s.hold.Sign() > 0
}

// spares returns what the customer's other leases give up so that le can hold want, and whether that is enough.
func (m *model) spares(le *modelLease, want *big.Int) (found []modelSpare, enough bool) {
	funds, budget := sub(sub(m.need(le, want), le.hold), m.get("customer/"+le.customer, le.payIn)), bi(0)
	if want.Cmp(le.held) > 0 {
		budget = sub(sub(want, le.held), m.budgetLeft(le))
	}
	for _, o := range m.leases {
		sameJob := o.job == le.job
		helps := funds.Sign() > 0 || budget.Sign() > 0 && sameJob
		if m.revision == 0 || o == le || o.customer != le.customer || o.reason != 0 || !helps {
			continue
		}
		s, ok := m.spare(o)
		if !ok {
			continue
		}
		found = append(found, s)
		funds = sub(funds, s.hold)
		if sameJob {
			budget = sub(budget, s.held)
		}
	}
	return found, funds.Sign() <= 0 && budget.Sign() <= 0
}

func (m *model) reclaim(le *modelLease, want *big.Int) {
	found, _ := m.spares(le, want)
	for _, s := range found {
		m.move("hold/"+le.customer, "customer/"+le.customer, le.payIn, s.hold)
		s.le.hold, s.le.held = sub(s.le.hold, s.hold), sub(s.le.held, s.held)
	}
}

func (m *model) coverOwed(le *modelLease) {
	m.reclaim(le, le.owed())
	m.raise(le, le.owed())
}

// refill holds what a lease owes and so much ahead, or the lease's share of the free money.
func (m *model) refill(le *modelLease, ahead *big.Int) {
	if m.revision > 0 {
		m.reclaim(le, add(le.owed(), m.minimum(le)))
		ahead = most(m.minimum(le), least(ahead, m.share(le)))
	}
	m.raise(le, add(le.owed(), ahead))
}

func (m *model) share(le *modelLease) *big.Int {
	var ofCustomer, ofJob int64
	for _, o := range m.leases {
		if o.reason != 0 || o.customer != le.customer {
			continue
		}
		ofCustomer++
		if o.job == le.job {
			ofJob++
		}
	}
	funds := add(m.get("customer/"+le.customer, le.payIn), le.hold)
	if le.payIn == ledger.JOULE {
		funds = floor(mulRat(frac(funds, bi(joule)), m.rate()))
	}
	return least(floor(frac(funds, bi(ofCustomer))), floor(frac(add(m.room(le), le.held), bi(ofJob))))
}

func (m *model) debt(customer string) *big.Int {
	return sub(bi(0), m.get("owed/"+customer, ledger.USD))
}

// collectDebts ends every command (rule M9).
func (m *model) collectDebts() {
	for customer := range m.customers {
		m.move("customer/"+customer, "owed/"+customer, ledger.USD, least(m.debt(customer), m.get("customer/"+customer, ledger.USD)))
	}
}

// lost is the part of a debt that can be written off (rule M9).
func (m *model) lost(customer string) *big.Int {
	if m.revision < int(ledger.RevisionDollars) {
		return m.debt(customer)
	}
	lost := sub(m.debt(customer), m.get("hold/"+customer, ledger.USD))
	for _, w := range m.withdrawals {
		if w.from == "customer/"+customer && w.cur == ledger.USD && w.state == ledger.WithdrawalOpen {
			lost = sub(lost, w.amount)
		}
	}
	return lost
}

func (d *driver) writeOff() {
	c := &ledger.WriteOff{Customer: d.customer(), Amount: rapid.SampledFrom([]ledger.NUSD{0, 1, 3_333_333}).Draw(d.t, "amount"), Operator: d.operator(), Why: "w"}
	debt, v := d.m.debt(c.Customer), bi(int64(c.Amount))
	if debt.Sign() == 0 || v.Cmp(debt) > 0 || pick(c.Amount == 0, debt, v).Cmp(d.m.lost(c.Customer)) > 0 {
		d.check(c, ledger.CodeInsufficient)
		return
	}
	d.m.move("losses", "owed/"+c.Customer, ledger.USD, pick(c.Amount == 0, debt, v))
	d.check(c, ledger.CodeOK)
}

// uncompensated is what a fine's customer has paid for the lease, less refunds and other remedies (rule F4).
func (m *model) uncompensated(f *modelFine) *big.Int {
	le := m.leases[f.lease-1]
	refunded := most(le.refunded, bi(0))
	lost := sub(add(le.paid, le.fees), refunded)
	if le.payIn == ledger.USD {
		lost = ceil(mulRat(frac(sub(le.charged, refunded), bi(m.rate())), joule))
	}
	for _, o := range m.fines {
		if o != f && o.lease == f.lease && o.issued >= 0 && o.state != ledger.FineVoided {
			lost = sub(lost, o.remedy)
		}
	}
	return most(lost, bi(0))
}
