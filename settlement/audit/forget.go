package audit

import (
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// forget drops the leases that the replayed ledger has forgotten, so that the audit's memory
// doesn't grow with the journal. It waits until they are worth a pass over all leases.
func (a *auditor) forget(block *wire.Block) {
	b := &a.books
	forgets := func(env ledger.Envelope) bool { return env.Command.Kind() == ledger.KindForget }
	if a.replay == nil || !slices.ContainsFunc(block.Envelopes, forgets) || len(b.leases) <= a.replay.LeasesKept()/8*9 {
		return
	}
	for id, l := range b.leases {
		// One that is still owed something stays, and the replay will disagree about the balances.
		if a.replay.Forgotten(id) && l.closed && l.held == 0 && l.accrued == 0 && !l.recalled {
			delete(b.leases, id)
			delete(b.pools.members, id)
			b.lastDropped = max(b.lastDropped, id)
		}
	}
}

// recall is a server's word about a forgotten lease, which the second pass checks (rule M17).
type recall struct {
	ledger.LeaseRecalled
	entry, block uint64
}

// recalled records the totals that a LeaseRecalled entry claims, so that the lease's corrections can be
// checked against them.
func (b *books) recalled(e *ledger.Entry, f *ledger.LeaseRecalled) {
	b.r.checked(CheckCorrections)
	b.recalls = append(b.recalls, recall{LeaseRecalled: *f, entry: e.Seq, block: b.block})
	l := &lease{agreed: agreed{ID: f.Lease, Customer: f.Customer, Host: f.Host}, closed: true, recalled: true, charged: int64(f.Charged)}
	if c := b.customers[f.Customer]; c != nil {
		l.PayIn = c.PayIn
	}
	l.gross.add(int64(f.Paid + f.Fee))
	l.fee.add(int64(f.Fee))
	if old := b.leases[f.Lease]; old != nil && !old.closed {
		b.find(CheckCorrections, e, "lease %d is recalled while it is open", f.Lease)
		return
	}
	b.leases[f.Lease] = l
}

// recalledTotals returns empty totals for each recalled lease.
func (b *books) recalledTotals() map[ledger.LeaseID]*ledger.LeaseRecalled {
	totals := map[ledger.LeaseID]*ledger.LeaseRecalled{}
	for _, r := range b.recalls {
		if r.Lease != 0 {
			totals[r.Lease] = &ledger.LeaseRecalled{Lease: r.Lease}
		}
	}
	return totals
}

func addToTotals(totals *ledger.LeaseRecalled, e *ledger.Entry) {
	if opened, ok := e.Fact.(*ledger.LeaseOpened); ok {
		totals.Customer, totals.Host = opened.Customer, opened.Host
	}
	if e.Kind != ledger.EntryTransfer {
		return
	}
	switch t := &e.Transfer; {
	case t.Reason == ledger.ReasonAccrue, t.Reason == ledger.ReasonCharge && t.Currency == ledger.USD:
		totals.Charged += ledger.NUSD(t.Amount)
	case t.Reason == ledger.ReasonPay, t.Reason == ledger.ReasonCharge:
		totals.Paid += ledger.NJ(t.Amount)
	case t.Reason == ledger.ReasonFee:
		totals.Fee += ledger.NJ(t.Amount)
	}
}

func (a *auditor) checkRecalls(totals map[ledger.LeaseID]*ledger.LeaseRecalled) {
	for _, r := range a.books.recalls {
		if want := totals[r.Lease]; want == nil || *want != r.LeaseRecalled {
			a.r.find(CheckCorrections, r.block, r.entry, "a lease is recalled as %+v, its entries give %+v", r.LeaseRecalled, want)
		}
	}
}
