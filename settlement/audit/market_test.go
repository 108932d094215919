package audit

import "github.com/joulecloud/joule/settlement/ledger"

// market goes on with a newcomer that is measured, earns its stake, and is quarantined.
func (w *world) market() *world {
	w.do(&ledger.SetRate{NUSDPerJoule: 50_000_000}, &ledger.CreateSupplier{Name: "newcomer"},
		&ledger.CreateCustomer{Name: "shopper", Namespace: "shopper", PayIn: ledger.USD},
		&ledger.Deposit{Customer: "shopper", Currency: ledger.USD, Amount: 50 * usd, Ref: "market"},
		&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{FactorPPM: 1_000_000, UnbondMs: 90 * minute}},
		&ledger.SetEarnedStake{EarnedStake: ledger.EarnedStake{SharePPM: 500_000, Starter: usd}},
		&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: minute, RepeatMs: minute, DayCapPPM: 1_000_000,
			Rules: []ledger.FineRule{{Reason: ledger.FineHostLost, SharePPM: 1_000_000, RepeatPPM: 1_000_000, RemedyMs: 60 * minute}}}})
	w.enroll("new-1", "newcomer").must(10)
	w.do(&ledger.SetOffer{Host: "new-1", Prices: ledger.Prices{Base: 2 * usd}},
		&ledger.RecordMeasurement{Host: "new-1", Speed: 900, Throughput: 3500, MemoryMiB: 7000, GPUs: []ledger.GPUCard{{Model: "L4", MemoryMiB: 23034}}},
		openLease("new-1", "shopper", "earns")).must(10)
	lease := w.l.LeaseCount()
	w.use("new-1", false, 900, 700, lease).must(1000)
	w.do(&ledger.BuildStakes{}, &ledger.Bond{Supplier: "newcomer", Amount: usd, From: ledger.BondDeposit, Ref: "market"},
		&ledger.CloseLease{Lease: lease, Reason: ledger.CloseHostLost}).must(10)
	w.do(&ledger.RecordFault{Host: "new-1", Weight: ledger.WholeFault, Why: "lost", Outage: true},
		&ledger.SetQuarantine{Host: "new-1", State: ledger.Quarantined}, &ledger.SetQuarantine{Host: "new-1", State: ledger.OnTrial}).must(10)

	member := openLease("new-1", "shopper", "serves")
	member.Job, member.Slots = "pooled", 1
	w.do(member).must(10)
	place, _ := w.l.Place(w.l.LeaseCount())
	slot, _ := w.l.Slot(place.Slot)
	w.do(&ledger.SuspendSlot{Slot: place.Slot, Epoch: slot.Epoch}).must(10)
	w.do(&ledger.ActivateSlot{Slot: place.Slot, After: slot.Epoch, Lease: slot.Holder, Why: ledger.MoveCheaper}).must(10)
	return w.do(&ledger.CloseLease{Lease: slot.Holder, Reason: ledger.CloseHostLost}).must(10)
}

// boundedRemedy goes on with a fine whose schedule would give the customer more than it has paid.
func (w *world) boundedRemedy() *world {
	w.do(openLease("new-1", "shopper", "lost")).must(10)
	lease := w.l.LeaseCount()
	w.use("new-1", false, 900, 700, lease).must(1000)
	w.do(&ledger.CloseLease{Lease: lease, Reason: ledger.CloseHostLost}).must(10)
	w.fine(lease, ledger.FineHostLost).must(10)
	return w.do(&ledger.Tick{}).must(2 * minute)
}

// located goes on with a host whose declared country a round trip refutes.
func (w *world) located() *world {
	w.enroll("far-1", "newcomer").must(10)
	return w.do(&ledger.SetCountry{Host: "far-1", Country: "DE"},
		&ledger.RecordRoundTrips{Host: "far-1", RoundTrips: []ledger.RoundTrip{{Gateway: "tokyo", Ms: 5}}, Refutes: ledger.Refutation{Country: "DE", Why: "too near"}}).must(10)
}
