package audit

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// boughtAndRetired goes on from script: stake is bought, a host with a lease is
// retired, and lost, and its supplier fined.
func boughtAndRetired() *world {
	w := script()
	w.do(&ledger.SetRate{NUSDPerJoule: 50_000_000}, &ledger.Mint{Amount: 500 * usd, Ref: "m3"},
		&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 50 * usd, Ref: "d3"},
		&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: usd, FactorPPM: 300_000, UnbondMs: 90 * minute}},
		&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: minute, RepeatMs: minute, DayCapPPM: 1_000_000,
			Rules: []ledger.FineRule{{Reason: ledger.FineHostLost, SharePPM: 500_000, RepeatPPM: 1_000_000}}}},
		&ledger.BuyStake{Supplier: "west", Paid: usd + 7, Ref: "pay"}, openLease("h1", "acme", "r1")).must(10)
	lease := w.l.LeaseCount()
	w.do(&ledger.RetireHost{Host: "h1"}).must(10)
	w.do(&ledger.CloseLease{Lease: lease, Reason: ledger.CloseHostLost}).must(10)
	w.fine(lease, ledger.FineHostLost).must(10)
	return w
}

func TestBoughtStakeAndRetiredHosts(t *testing.T) {
	w := boughtAndRetired()
	if r := mustRun(t, write(t, w.blocks)); len(r.Findings) > 0 {
		t.Fatalf("a true journal: %v", r.Findings)
	}
	for _, tt := range []struct {
		name  string
		forge func(bs []*wire.Block)
		want  string
	}{
		{"more stake than was paid for", func(bs []*wire.Block) { fact[*ledger.StakeBought](bs, 1).Amount++ }, CheckStakes},
		{"at another rate", func(bs []*wire.Block) { fact[*ledger.StakeBought](bs, 1).Rate = 1 }, CheckStakes},
		{"for another supplier", func(bs []*wire.Block) { fact[*ledger.StakeBought](bs, 1).Supplier = 2 }, CheckRoutes},
		{"out of another account", func(bs []*wire.Block) { moved(bs, 2, ledger.ReasonBuyStake).Debit = 6 }, CheckRoutes},
		{"without a reference", func(bs []*wire.Block) { moved(bs, 1, ledger.ReasonBuyStake).Ref = "" }, CheckRoutes},
		{"a host retired that is not there", func(bs []*wire.Block) { fact[*ledger.HostRetired](bs, 1).ID = 99 }, CheckStakes},
	} {
		blocks := boughtAndRetired().blocks
		tt.forge(blocks)
		r := mustRun(t, write(t, blocks))
		wantFound(t, tt.name, r, CheckReplay, tt.want)
	}
}

// correctedDeposits goes on from script: 50 USD that were meant for jou go to
// acme, and of 40 for acme 36 are too many. The corrections are the first of all.
func correctedDeposits() (w *world, entries [2]uint64) {
	w = script()
	for i, amount := range []int64{50 * usd, 40 * usd} {
		w.do(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: amount, Ref: "typed"}).must(10)
		entries[i] = w.l.EntryCount()
	}
	w.do(&ledger.CorrectDeposit{Entry: entries[0], Customer: "acme", Currency: ledger.USD, Deposited: 50 * usd, To: "jou", Operator: "ann", Why: "name"}).must(10)
	for _, amount := range []int64{30 * usd, 6 * usd} {
		w.do(&ledger.CorrectDeposit{Entry: entries[1], Customer: "acme", Currency: ledger.USD, Deposited: 40 * usd, Amount: amount, Operator: "ann", Why: "zero"}).must(10)
	}
	return w, entries
}

func TestCorrectedDeposits(t *testing.T) {
	w, entries := correctedDeposits()
	if r := mustRun(t, write(t, w.blocks)); len(r.Findings) > 0 {
		t.Fatalf("a true journal: %v", r.Findings)
	}
	for _, tt := range []struct {
		name  string
		forge func(bs []*wire.Block)
		want  string
	}{
		{"another deposit, which is smaller", func(bs []*wire.Block) { fact[*ledger.CorrectionMade](bs, 1).Corrects = entries[1] }, CheckCorrections},
		{"what is no deposit", func(bs []*wire.Block) { fact[*ledger.CorrectionMade](bs, 1).Corrects = 3 }, CheckCorrections},
		{"more than is left of it", func(bs []*wire.Block) { moved(bs, 4, ledger.ReasonCorrect).Amount += 5 * usd }, CheckCorrections},
		{"another customer's deposit", func(bs []*wire.Block) {
			moved(bs, 3, ledger.ReasonCorrect).Debit = moved(bs, 2, ledger.ReasonCorrect).Credit
		}, CheckCorrections},
		{"a deposit to the treasury", func(bs []*wire.Block) { moved(bs, 1, ledger.ReasonCorrect).Credit = 4 }, CheckCorrections},
		{"back to the same customer", func(bs []*wire.Block) {
			moved(bs, 2, ledger.ReasonCorrect).Credit = moved(bs, 1, ledger.ReasonCorrect).Debit
		}, CheckCorrections},
		{"more than went out", func(bs []*wire.Block) { moved(bs, 2, ledger.ReasonCorrect).Amount++ }, CheckCorrections},
		{"one transfer of two", func(bs []*wire.Block) { fact[*ledger.CorrectionMade](bs, 1).Legs = 1 }, CheckRoutes},
		{"three transfers", func(bs []*wire.Block) { fact[*ledger.CorrectionMade](bs, 1).Legs = 3 }, CheckCorrections},
		{"by nobody", func(bs []*wire.Block) { fact[*ledger.CorrectionMade](bs, 1).Operator = "" }, CheckCorrections},
	} {
		forged, _ := correctedDeposits()
		tt.forge(forged.blocks)
		r := mustRun(t, write(t, forged.blocks))
		wantFound(t, tt.name, r, CheckReplay, tt.want)
	}
}
