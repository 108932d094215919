package audit

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// agree has two operators carry out a command.
func (w *world) agree(cmd ledger.Command) {
	give := func(operator string, cmd ledger.Command) ledger.Result {
		return w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), operator, cmd)).commit(10)[0]
	}
	res := give("ann", cmd)
	if res.Code == ledger.CodeWaiting {
		res = give("bob", &ledger.Approve{Order: ledger.OrderID(res.ID), Hash: ledger.CommandHash(cmd)})
	}
	if res.Code != ledger.CodeOK {
		panic(fmt.Sprintf("%T: %v %s", cmd, res.Code, res.Msg))
	}
}

// dollarPayouts goes on with a supplier who takes its earnings in USD: one payout fails, one is paid, and one
// stays open. Its second lease has a standby cap and a deadline, and the supplier is suspended in the end.
func (w *world) dollarPayouts() *world {
	w.do(ledger.RevisionDollars.Command()).must(10)
	w.agree(&ledger.SetDollarPayouts{On: true})
	w.agree(&ledger.CreateSupplier{Name: "seller"})
	w.enroll("sell-1", "seller").must(10)
	w.agree(&ledger.SetOffer{Host: "sell-1", Prices: ledger.Prices{Base: usd, CPU: 4 * usd}, StandbyPercent: 20})
	w.agree(&ledger.Bond{Supplier: "seller", Amount: 50 * usd, From: ledger.BondDeposit, Ref: "seller"})
	w.do(openLease("sell-1", "checker", "sold")).must(10)
	w.use("sell-1", true, 900, 700, w.l.LeaseCount()).must(1000)
	for range 3 {
		w.agree(&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "seller", Currency: ledger.USD, Amount: 100_000, To: "iban"})
	}
	w.agree(&ledger.FailWithdrawal{Withdrawal: w.l.WithdrawalCount() - 2, Why: "closed"})
	w.agree(&ledger.ConfirmWithdrawal{Withdrawal: w.l.WithdrawalCount() - 1, Ref: "dollars"})

	standby := openLease("sell-1", "checker", "standby")
	standby.Job, standby.Slots, standby.Cap, standby.StandbyCap = "capped pool", 1, 3*usd, usd
	w.do(standby, &ledger.SetLeaseDeadline{Lease: w.l.LeaseCount() + 1, Ms: minute}).must(10)
	w.agree(&ledger.ResumeSupplier{Supplier: "seller"})
	w.agree(&ledger.SuspendSupplier{Supplier: "seller", Why: "wrong results"})
	return w
}

// revisedClaims goes on with two leases at other exchange rates, and three more sales: one fails, one is paid, and
// one stays open. A correction then has those give JOULE back, and another has them take more. Both come again
// once no sale is open.
func (w *world) revisedClaims() *world {
	w.do(ledger.RevisionClaims.Command()).must(10)
	w.agree(&ledger.ResumeSupplier{Supplier: "seller"})
	w.agree(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{UnbondMs: w.l.Policy().Stake.UnbondMs}})
	seller, _ := w.l.Supplier("seller")
	var corrections []ledger.Command
	for _, percent := range []ledger.NUSD{95, 109} {
		rate, _ := w.l.Rate()
		w.agree(&ledger.SetRate{NUSDPerJoule: rate.NUSDPerJoule * percent / 100})
		before := w.l.DollarClaim(seller.ID).Amount
		w.do(openLease("sell-1", "checker", fmt.Sprint("at-", percent))).must(10)
		w.use("sell-1", true, 900, 700, w.l.LeaseCount()).must(1000)
		earned := w.l.DollarClaim(seller.ID).Amount - before
		quarter := ledger.CorrectionLeg{From: ledger.PartySupplier, To: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: int64(earned / 4)}
		corrections = append(corrections, &ledger.Correct{Lease: w.l.LeaseCount(), Entry: w.l.EntryCount(), Operator: "ann", Why: "idle", Legs: []ledger.CorrectionLeg{quarter}})
	}
	for range 3 {
		w.agree(&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "seller", Currency: ledger.USD, Amount: 200_000, To: "iban"})
	}
	w.agree(&ledger.FailWithdrawal{Withdrawal: w.l.WithdrawalCount() - 2, Why: "closed"})
	w.agree(&ledger.ConfirmWithdrawal{Withdrawal: w.l.WithdrawalCount() - 1, Ref: "more dollars"})
	for _, correction := range corrections {
		w.agree(correction)
	}
	w.agree(&ledger.ConfirmWithdrawal{Withdrawal: w.l.WithdrawalCount() - 3, Ref: "late dollars"})
	w.agree(&ledger.FailWithdrawal{Withdrawal: w.l.WithdrawalCount(), Why: "closed"})
	for _, correction := range corrections {
		w.agree(correction)
	}
	w.agree(&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "seller", Currency: ledger.USD, Amount: 200_000, To: "iban"})
	return w
}

// repricings returns the transfers by which paid sales were repriced, for one reason, latest first.
func (w *world) repricings(reason ledger.Reason) (transfers []*ledger.Transfer) {
	for _, block := range w.blocks {
		for i := range block.Entries {
			if transfer := &block.Entries[i].Transfer; transfer.Ref == "repriced" && transfer.Reason == reason {
				transfers = append(transfers, transfer)
			}
		}
	}
	slices.Reverse(transfers)
	return transfers
}

func TestM20_TheAuditChecksRepricedSales(t *testing.T) {
	for want, forge := range map[string]func(*world){
		"but corrections and fines move": func(w *world) { w.repricings(ledger.ReasonSellReturn)[0].Amount += usd },
		"a transfer for reason 27":       func(w *world) { w.repricings(ledger.ReasonSellReturn)[0].Amount += usd / 10 },
		"a transfer for reason 26":       func(w *world) { w.repricings(ledger.ReasonSell)[0].Lease = 1 },
	} {
		w := fullScript()
		forge(w)
		r := mustRun(t, write(t, w.blocks))
		if !strings.Contains(fmt.Sprint(r.Findings), want) {
			t.Errorf("got findings %v, want %q", r.Findings, want)
		}
	}
}

func TestM20_AFineThatRepricesASalePassesTheAudit(t *testing.T) {
	w := fullScript()
	w.agree(&ledger.ConfirmWithdrawal{Withdrawal: w.l.WithdrawalCount(), Ref: "last dollars"})
	before := len(w.repricings(ledger.ReasonSellReturn))
	lease := w.l.LeaseCount() - 4 // the first of revisedClaims
	w.do(&ledger.ReportLease{Lease: lease, Customer: "checker", Hash: ledger.Hash{7}, Why: "zeros"}).must(10)
	fine, _ := w.l.ReportOf(lease)
	w.agree(&ledger.ProposeFine{FineCase: fine.Case, Operator: "ann", Why: "w"})
	approval := &ledger.ApproveFine{Fine: fine.ID, Operator: "bob"}
	w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), "bob", approval)).must(10)
	w.agree(&ledger.VoidFine{Fine: fine.ID, Operator: "ann", Why: "w"})
	if len(w.repricings(ledger.ReasonSellReturn)) == before {
		t.Error("the fine has repriced no sale")
	}
	if r := mustRun(t, write(t, w.blocks)); !r.OK() {
		t.Errorf("got findings %v", r.Findings)
	}
}

func TestM19_TheAuditFindsDollarsThatWereNotEarned(t *testing.T) {
	w := fullScript()
	if r := mustRun(t, write(t, w.blocks)); !r.OK() {
		t.Fatalf("got findings %v", r.Findings)
	}
	for _, block := range w.blocks {
		for _, e := range block.Entries {
			if sale, ok := e.Fact.(*ledger.EarningsSold); ok {
				sale.Dollars *= 100
			}
		}
	}
	r := mustRun(t, write(t, w.blocks))
	if !slices.ContainsFunc(r.Findings, func(f Finding) bool { return strings.Contains(fmt.Sprint(f), "but has earned only") }) {
		t.Errorf("got findings %v, want one about the sales", r.Findings)
	}
}

// newSeller adds a supplier without a stake, and returns a function that runs a lease on its host.
func (w *world) newSeller() (id ledger.SupplierID, earn func() ledger.LeaseID) {
	w.agree(&ledger.CreateSupplier{Name: "unstaked"})
	w.enroll("unstaked-1", "unstaked").must(10)
	w.agree(&ledger.SetOffer{Host: "unstaked-1", Prices: ledger.Prices{Base: usd, CPU: 4 * usd}})
	return w.l.SupplierCount(), func() ledger.LeaseID {
		w.do(openLease("unstaked-1", "checker", fmt.Sprint("unstaked-", w.keys))).must(10)
		w.use("unstaked-1", true, 900, 700, w.l.LeaseCount()).must(1000)
		return w.l.LeaseCount()
	}
}

func (w *world) requestForNewSeller(currency ledger.Currency, amount int64) ledger.WithdrawalID {
	w.agree(&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "unstaked", Currency: currency, Amount: amount, To: "there"})
	return w.l.WithdrawalCount()
}

func TestM20_ACorrectionInASuppliersFavourPassesTheAudit(t *testing.T) {
	w := fullScript()
	id, earn := w.newSeller()
	lease := earn()
	entry := w.l.EntryCount()
	earned := int64(w.l.DollarClaim(id).Amount)
	w.agree(&ledger.ConfirmWithdrawal{Withdrawal: w.requestForNewSeller(ledger.JOULE, earned), Ref: "chain"})
	rate, _ := w.l.Rate()
	w.agree(&ledger.SetRate{NUSDPerJoule: rate.NUSDPerJoule * 95 / 100})
	earn()
	w.requestForNewSeller(ledger.USD, 200_000)
	leg := ledger.CorrectionLeg{From: ledger.PartyTreasury, To: ledger.PartySupplier, Currency: ledger.JOULE, Amount: earned}
	w.agree(&ledger.Correct{Lease: lease, Entry: entry, Operator: "ann", Why: "w", Legs: []ledger.CorrectionLeg{leg}})
	if r := mustRun(t, write(t, w.blocks)); !r.OK() {
		t.Errorf("got findings %v", r.Findings)
	}
}

func TestM20_AFineThatIsCollectedLaterPassesTheAudit(t *testing.T) {
	auditLateCollection(t, claimsScript())
	auditLateCollection(t, fullScript())
}

func auditLateCollection(t *testing.T, w *world) {
	id, earn := w.newSeller()
	lease := earn()
	breach := ledger.FineCase{Lease: lease, Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: w.l.EntryCount()}}}
	sale := w.requestForNewSeller(ledger.USD, int64(w.l.DollarClaim(id).Dollars))
	w.agree(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{FactorPPM: 100, UnbondMs: w.l.Policy().Stake.UnbondMs}})
	schedule := w.l.Policy().Fines
	schedule.Rules = []ledger.FineRule{{Reason: ledger.FineBreach, SharePPM: 100_000}}
	w.agree(&ledger.SetFineSchedule{FineSchedule: schedule})
	w.agree(&ledger.ProposeFine{FineCase: breach, Operator: "ann", Why: "w"})
	approval := &ledger.ApproveFine{Fine: w.l.FineCount(), Operator: "bob"}
	w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), "bob", approval)).must(10)
	w.agree(&ledger.FailWithdrawal{Withdrawal: sale, Why: "closed"})
	if r := mustRun(t, write(t, w.blocks)); !r.OK() {
		t.Errorf("got findings %v", r.Findings)
	}
}

func TestM20_AFailedPayoutThatRepricesASalePassesTheAudit(t *testing.T) {
	w := fullScript()
	id, earn := w.newSeller()
	earn()
	payout := w.requestForNewSeller(ledger.JOULE, int64(w.l.DollarClaim(id).Amount))
	rate, _ := w.l.Rate()
	w.agree(&ledger.SetRate{NUSDPerJoule: rate.NUSDPerJoule * 95 / 100})
	earn()
	w.requestForNewSeller(ledger.USD, 200_000)
	w.agree(&ledger.FailWithdrawal{Withdrawal: payout, Why: "closed"})
	if r := mustRun(t, write(t, w.blocks)); !r.OK() {
		t.Errorf("got findings %v", r.Findings)
	}
}

// retakenFines goes on with three reports, whose fines are a little more than 1 USD each. The first takes the
// supplier's balance and some of its stake, and is voided. By then, the second is final and the third is in
// escrow, and both have found too little.
func (w *world) retakenFines() *world {
	w.do(ledger.RevisionUndo.Command()).must(10)
	w.agree(&ledger.CreateSupplier{Name: "fined"})
	w.enroll("fined-1", "fined").must(10)
	w.agree(&ledger.SetOffer{Host: "fined-1", Prices: ledger.Prices{Base: usd, CPU: 4 * usd}})
	w.do(openLease("fined-1", "checker", "given-up")).must(10)
	w.do(&ledger.BackdateLeaseDeadline{Lease: w.l.LeaseCount(), AgoMs: 1000}, &ledger.CloseLease{Lease: w.l.LeaseCount(), Reason: ledger.CloseOperator}).must(10)
	rate, _ := w.l.Rate()
	tenth := usd / 10 * usd / int64(rate.NUSDPerJoule)
	w.agree(&ledger.Bond{Supplier: "fined", Amount: ledger.NJ(7 * tenth), From: ledger.BondDeposit, Ref: "fined"})
	for i := range 3 {
		w.do(openLease("fined-1", "checker", fmt.Sprint("fined-", i))).must(10)
		w.use("fined-1", true, 900, 700, w.l.LeaseCount()).must(1000)
	}
	grant := ledger.CorrectionLeg{From: ledger.PartyTreasury, To: ledger.PartySupplier, Currency: ledger.JOULE, Amount: 8 * tenth}
	w.agree(&ledger.Correct{Lease: w.l.LeaseCount(), Entry: w.l.EntryCount(), Operator: "ann", Why: "goodwill", Legs: []ledger.CorrectionLeg{grant}})

	schedule := w.l.Policy().Fines
	for i, appealMs := range []uint64{schedule.AppealMs, 10_000, schedule.AppealMs} {
		schedule.AppealMs = appealMs
		w.agree(&ledger.SetFineSchedule{FineSchedule: schedule})
		w.do(&ledger.ReportLease{Lease: w.l.LeaseCount() - ledger.LeaseID(i), Customer: "checker", Hash: ledger.Hash{8}, Why: "zeros"}).must(10)
		fine, _ := w.l.Fine(w.l.FineCount())
		w.agree(&ledger.ProposeFine{FineCase: fine.Case, Operator: "ann", Why: "w"})
		approval := &ledger.ApproveFine{Fine: fine.ID, Operator: "bob"}
		w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), "bob", approval)).must(10)
	}
	w.do(&ledger.Tick{}).must(20_000)
	w.agree(&ledger.VoidFine{Fine: w.l.FineCount() - 2, Operator: "ann", Why: "w"})
	return w
}

func (w *world) voidLastFine() *world {
	w.agree(&ledger.VoidFine{Fine: w.l.FineCount(), Operator: "ann", Why: "w"})
	return w
}

// retakes returns the transfers of the last block that can change the sources of a fine.
func (w *world) retakes() (transfers []*ledger.Transfer) {
	entries := w.blocks[len(w.blocks)-1].Entries
	for i := range entries {
		if t := &entries[i].Transfer; t.Reason == ledger.ReasonFine || t.Reason == ledger.ReasonBond {
			transfers = append(transfers, t)
		}
	}
	return transfers
}

func TestF4_TheAuditChecksFinesThatAreTakenAgain(t *testing.T) {
	var reasons []ledger.Reason
	for _, transfer := range claimsScript().retakenFines().retakes() {
		reasons = append(reasons, transfer.Reason)
	}
	if want := []ledger.Reason{ledger.ReasonFine, ledger.ReasonBond, ledger.ReasonFine}; !slices.Equal(reasons, want) {
		t.Fatalf("the void has transfers for reasons %v, want %v", reasons, want)
	}
	for name, forge := range map[string]func([]*ledger.Transfer){
		"more than the fine":       func(ts []*ledger.Transfer) { ts[0].Amount++ },
		"more than the stake paid": func(ts []*ledger.Transfer) { ts[1].Amount *= 2 },
		"a final fine into escrow": func(ts []*ledger.Transfer) { ts[0].Credit = ts[2].Credit },
		"an unknown fine":          func(ts []*ledger.Transfer) { ts[0].Ref = "retaken/999" },
		"another supplier's fine":  func(ts []*ledger.Transfer) { ts[0].Ref = "retaken/1" },
		"another lease":            func(ts []*ledger.Transfer) { ts[2].Lease++ },
	} {
		w := claimsScript().retakenFines()
		forge(w.retakes())
		if r := mustRun(t, write(t, w.blocks)); !strings.Contains(fmt.Sprint(r.Findings), "a transfer for reason 1") {
			t.Errorf("%s: got findings %v", name, r.Findings)
		}
	}
}

func TestF4_TheAuditLetsOnlyStandingFinesTakeJouleAgain(t *testing.T) {
	for name, c := range map[string]struct {
		currency ledger.Currency
		voided   bool
		want     bool
	}{
		"a fine in escrow":                     {ledger.JOULE, false, true},
		"a voided fine":                        {ledger.JOULE, true, false},
		"the account in USD, of the same name": {ledger.USD, false, false},
	} {
		var b books
		b.stakes.suppliers = map[ledger.SupplierID]*staker{1: {name: "fined"}}
		b.stakes.fines = make([]fine, 1)
		b.stakes.fines[0].Plan = ledger.FinePlan{Supplier: 1, Amount: 5}
		if c.voided {
			b.stakes.fines[0].state = ledger.FineVoided
		}
		b.dollars.mayReturn = map[string]int64{"supplier/fined": math.MaxInt64}
		transfer := &ledger.Transfer{Reason: ledger.ReasonFine, Currency: c.currency, Amount: 5, Ref: "retaken/1"}
		if got := b.retake(transfer, "supplier/fined", "escrow"); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestF4_TheAuditAcceptsStakeThatReplacesAFinesEarnings(t *testing.T) {
	w := claimsScript().retakenFines()
	ts := w.retakes()
	*ts[2] = ledger.Transfer{Debit: ts[1].Credit, Credit: ts[1].Debit, Currency: ledger.JOULE, Amount: 1, Reason: ledger.ReasonFineReturn, Ref: ts[1].Ref}
	r := mustRun(t, write(t, w.blocks))
	if slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Check == CheckRoutes }) {
		t.Errorf("got findings %v, want only those of the replay", r.Findings)
	}
}

func TestF4_TheAuditLetsNoFineBeTakenAgainWithoutAVoid(t *testing.T) {
	w := claimsScript().retakenFines()
	grant := ledger.CorrectionLeg{From: ledger.PartyTreasury, To: ledger.PartySupplier, Currency: ledger.JOULE, Amount: 1}
	w.agree(&ledger.Correct{Lease: w.l.LeaseCount(), Entry: w.l.EntryCount(), Operator: "ann", Why: "w", Legs: []ledger.CorrectionLeg{grant}})
	w.agree(&ledger.Bond{Supplier: "fined", Amount: 1, From: ledger.BondEarnings})
	w.retakes()[0].Ref = fmt.Sprint("retaken/", w.l.FineCount())
	if r := mustRun(t, write(t, w.blocks)); !strings.Contains(fmt.Sprint(r.Findings), "a transfer for reason 14") {
		t.Errorf("got findings %v", r.Findings)
	}
}

func TestF4_TheAuditFollowsARemedyThatGrowsAndTheDaysCap(t *testing.T) {
	w := claimsScript().retakenFines()
	raised, _ := w.l.Fine(w.l.FineCount())
	if raised.Plan.Remedy == 0 {
		t.Fatal("the fine that found nothing has no remedy after the void")
	}
	w.do(&ledger.Tick{}).must(int(raised.Ends-w.l.Now()) + 86_400_000)
	w.agree(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{FactorPPM: 100, UnbondMs: w.l.Policy().Stake.UnbondMs}})
	w.agree(&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: 10_000, RepeatMs: 10_000, DayCapPPM: 500_000,
		Rules: []ledger.FineRule{{Reason: ledger.FineBreach, SharePPM: 500_000, RepeatPPM: 1_000_000}}}})
	for _, isCapped := range []bool{false, true} {
		offence := ledger.FineCase{Lease: w.l.LeaseCount(), Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: w.l.EntryCount()}}}
		w.agree(&ledger.ProposeFine{FineCase: offence, Operator: "ann", Why: "w"})
		approval := &ledger.ApproveFine{Fine: w.l.FineCount(), Operator: "bob"}
		w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), "bob", approval)).must(10)
		if fine, _ := w.l.Fine(w.l.FineCount()); fine.Plan.Taken() != 0 || (fine.Plan.Amount == 0) != isCapped {
			t.Fatalf("got %+v, want nothing taken, and the cap reached: %t", fine.Plan, isCapped)
		}
	}
	if findings := mustRun(t, write(t, w.blocks)).Findings; len(findings) > 0 {
		t.Errorf("got %v", findings)
	}
}
