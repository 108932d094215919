package audit

import (
	"math/big"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
)

// This file checks the rules that protect customers from hosts' claims: caps (U10) and reports (F7, F8).

func (b *books) capped(e *ledger.Entry, f *ledger.LeaseCapped) {
	l := b.leases[f.Lease]
	if l == nil || l.cap != 0 || l.usageSeq != 0 || f.Hourly <= 0 {
		b.find(CheckCharges, e, "lease %d gets a cap of %d other than at its opening", f.Lease, f.Hourly)
		return
	}
	l.cap, l.standbyCap = f.Hourly, f.Hourly
}

func (b *books) standbyCapped(e *ledger.Entry, f *ledger.StandbyCapped) {
	l := b.leases[f.Lease]
	if l == nil || l.cap == 0 || l.usageSeq != 0 || f.Hourly <= 0 {
		b.find(CheckCharges, e, "lease %d gets a standby cap of %d other than at its opening", f.Lease, f.Hourly)
		return
	}
	l.standbyCap = min(l.cap, f.Hourly)
}

// checkCap checks the cost of a usage entry against its lease's cap.
func (b *books) checkCap(e *ledger.Entry, l *lease) {
	if l.cap == 0 {
		return
	}
	ms := e.Usage.Billed.WallMs + e.Usage.Standby.WallMs
	times := func(ms uint64, hourly ledger.NUSD) *big.Int {
		return new(big.Int).Mul(new(big.Int).SetUint64(ms), big.NewInt(int64(hourly)))
	}
	most := times(e.Usage.Billed.WallMs, l.cap)
	most.Add(most, times(e.Usage.Standby.WallMs, l.standbyCap))
	most.Quo(most, big.NewInt(3_600_000))
	if cost := l.cost.big(); cost.Cmp(most) > 0 {
		b.find(CheckCharges, e, "lease %d costs %s nUSD in %d ms, but its cap allows %s", l.ID, cost, ms, most)
	}
}

// reported opens the fine of a customer's report.
func (b *books) reported(e *ledger.Entry, f *ledger.LeaseReported) {
	b.r.checked(CheckFines)
	l := b.leases[f.Lease]
	if l == nil || b.hosts[l.Host] == nil || int(f.ID) != len(b.stakes.fines)+1 {
		b.find(CheckFines, e, "fine %d follows fine %d, and reports lease %d", f.ID, len(b.stakes.fines), f.Lease)
		return
	}
	again := slices.ContainsFunc(b.stakes.fines, func(old fine) bool {
		return old.Plan.Reason == ledger.FineWrongResults && old.Plan.Lease == f.Lease
	})
	if again || f.LapsesAt != later(e.Time, b.stakes.schedule.AppealMs) {
		b.find(CheckFines, e, "fine %d reports lease %d a second time, or lapses at the wrong time %d", f.ID, f.Lease, f.LapsesAt)
	}
	report := fine{state: ledger.FineProposedState, ends: f.LapsesAt}
	report.ID = f.ID
	report.Evidence = []ledger.Evidence{{Entry: e.Seq, Hash: f.Hash}}
	report.Plan = ledger.FinePlan{Supplier: b.hosts[l.Host].Supplier, Lease: f.Lease, Reason: ledger.FineWrongResults}
	b.stakes.fines = append(b.stakes.fines, report)
}

// upheld checks that an operator proposes a fine for wrong results only for an undecided report.
func (b *books) upheld(e *ledger.Entry, f *ledger.FineProposed) {
	if f.ID == 0 || int(f.ID) > len(b.stakes.fines) {
		b.find(CheckFines, e, "fine %d is proposed for wrong results without a report", f.ID)
		return
	}
	report := &b.stakes.fines[f.ID-1]
	undecided := report.state == ledger.FineProposedState && report.proposer == "" && e.Time < report.ends
	same := report.Plan == ledger.FinePlan{Supplier: f.Supplier, Lease: f.Lease, Reason: f.Reason} && slices.Equal(report.Evidence, f.Evidence)
	if !undecided || !same || f.Operator == "" || f.LapsesAt != later(e.Time, b.stakes.schedule.AppealMs) {
		b.find(CheckFines, e, "fine %d, %s until %d, is upheld by %q until %d", f.ID, report.state, report.ends, f.Operator, f.LapsesAt)
	}
	report.proposer, report.ends = f.Operator, f.LapsesAt
}

// reportPlan works a fine for wrong results out again.
func (b *books) reportPlan(f *ledger.FineIssued, s *staker, now ledger.Time) ledger.FinePlan {
	p := b.plan(f, ledger.FineBreach, s, now)
	l := b.leases[p.Lease]
	if l == nil {
		return p
	}
	rate := big.NewInt(int64(b.rates.all[b.rates.inForce]))
	least := ceilDiv(new(big.Int).Mul(big.NewInt(int64(ledger.ReportFineMin)), nano), rate)
	amount := big.NewInt(int64(max(p.Amount, nj(least))))

	earnings := new(big.Int).Sub(l.gross.big(), l.fee.big())
	earnings.Sub(earnings, big.NewInt(max(b.corrected[p.Lease].fromSupplier, 0)))
	if earnings.Sign() > 0 {
		amount.Add(amount, earnings)
	}
	p.Customer, p.Amount = l.Customer, nj(amount)
	b.planSources(&p, s)
	p.Remedy = min(p.Taken(), b.uncompensated(p.Lease, s))
	return p
}
