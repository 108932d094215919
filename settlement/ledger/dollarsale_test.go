package ledger_test

import (
	"fmt"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// dollarBench pays suppliers in USD, at a fee of 2 %. A JOULE costs 0.05 USD.
func dollarBench(t *testing.T) *bench {
	b := cardBench(t, &ledger.SecondRevision{})
	b.must(&ledger.SetPolicy{FeePPM: 20_000, SliceMs: 60_000})
	b.must(&ledger.SetDollarPayouts{On: true})
	return b
}

const cent = usd / 100

func dollarRequest(nusd int64) *ledger.RequestWithdrawal {
	return &ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.USD, Amount: nusd, To: "bank"}
}

// wantCents checks, after a restore, that the first supplier can request so much USD and no more.
func (b *bench) wantCents(cents int64) {
	b.t.Helper()
	b.l = throughSnapshot(b.t, b.l)
	if got := b.l.PayableDollars(b.now, 1); int64(got) != cents*cent {
		b.t.Errorf("%d nUSD are payable, want %d cents; claim: %+v", got, cents, b.l.DollarClaim(1))
	}
	try := func(nusd int64) ledger.Code {
		return b.l.Fork().Apply(b.now, &ledger.Envelope{Key: "try", Command: dollarRequest(nusd)}).Code
	}
	if cents > 0 && try(cents*cent) != ledger.CodeOK || try(cents*cent+1) == ledger.CodeOK {
		b.t.Errorf("requests of %d cents and of one nUSD more: got %v and %v", cents, try(cents*cent), try(cents*cent+1))
	}
}

func TestM19_ADollarPaysOut98CentsAtAnyRate(t *testing.T) {
	for _, rate := range []ledger.NUSD{1_000, 50_000_000, 7 * usd} {
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			b := dollarBench(t)
			b.deposit("wire", 10, 0)
			b.spend("dc-1", 1)
			b.must(&ledger.SetRate{NUSDPerJoule: rate})
			b.wantCents(98)
			id := ledger.WithdrawalID(b.must(dollarRequest(98 * cent)).ID)
			b.wantCents(0)
			b.must(&ledger.ClaimWithdrawal{Withdrawal: id, Operator: "till"})
			b.must(&ledger.ConfirmWithdrawal{Withdrawal: id, Ref: "wire out"})

			got := [...]int64{b.balance("supplier/west-dc", ledger.JOULE), b.balance("treasury", ledger.USD), b.balance("external", ledger.USD),
				b.balance("treasury", ledger.JOULE) + b.balance("fees", ledger.JOULE)}
			if want := [...]int64{0, 2 * cent, -10*usd + 98*cent, 1_000_000 * joule}; got != want {
				t.Errorf("the supplier's JOULE, the treasury's USD, external USD and the operator's JOULE: got %v, want %v", got, want)
			}
		})
	}
}

func TestM19_EarningsAtSeveralRatesKeepTheirValue(t *testing.T) {
	b := dollarBench(t)
	b.deposit("wire", 100, 0)
	for _, rate := range []ledger.NUSD{50_000_000, 3_333_333, 2 * usd} {
		b.must(&ledger.SetRate{NUSDPerJoule: rate})
		b.spend("dc-1", 10)
	}
	b.wantCents(2940)
	b.must(dollarRequest(1001 * cent))
	b.wantCents(1939)
}

func TestM19_AFailedPayoutRestoresTheClaim(t *testing.T) {
	b := dollarBench(t)
	b.deposit("wire", 100, 0)
	b.spend("dc-1", 50)
	for _, end := range []ledger.Command{&ledger.FailWithdrawal{Withdrawal: 1, Why: "account closed"}, &ledger.CancelWithdrawal{Withdrawal: 2}} {
		b.must(dollarRequest(20 * usd))
		b.wantCents(2900)
		b.must(end)
		b.wantCents(4900)
		b.wantPayable(49)
	}
}

func TestM19_OnlyEarningsFromDollarsCanBeSold(t *testing.T) {
	b := cardBench(t, &ledger.SecondRevision{})
	b.deposit("wire", 100, 0)
	b.spend("dc-1", 10) // before it is on
	b.refused(dollarRequest(usd), ledger.CodeInvalid)
	b.must(&ledger.SetDollarPayouts{On: true})
	b.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 4000 * joule, Ref: "sold"})
	b.must(&ledger.SupplierDeposit{Supplier: "west-dc", Amount: 1000 * joule, Ref: "bought"})
	b.must(&ledger.CreateCustomer{Name: "coins", Namespace: "coins", PayIn: ledger.JOULE})
	b.must(&ledger.Deposit{Customer: "coins", Currency: ledger.JOULE, Amount: 1000 * joule, Ref: "chain"})
	b.must(&ledger.CreateCustomer{Name: "late", Namespace: "late", PayIn: ledger.USD})
	b.must(&ledger.SetCreditLine{Customer: "late", Limit: 50 * usd, Why: "pays by invoice"})
	for _, customer := range []string{"coins", "late"} {
		lease := b.open(customer, func(c *ledger.OpenLease) { c.Namespace = customer })
		b.wall(lease, 60_000, true)
	}
	b.wantCents(0)

	b.spend("dc-1", 5)
	b.must(&ledger.SetDollarPayouts{})
	b.spend("dc-1", 5)
	b.wantCents(500)
}

func TestM19_JouleIsNotPaidOutTwice(t *testing.T) {
	b := dollarBench(t)
	b.deposit("wire", 100, 0)
	b.spend("dc-1", 50)
	id := ledger.WithdrawalID(b.must(earningsRequest(490 * joule)).ID)
	b.wantCents(2450)
	b.must(&ledger.ConfirmWithdrawal{Withdrawal: id, Ref: "chain"})
	b.must(&ledger.SupplierDeposit{Supplier: "west-dc", Amount: 490 * joule, Ref: "bought back cheaply"})
	b.wantCents(2450)
}

func TestM19_TheTreasuryKeepsWhatSuppliersCanClaim(t *testing.T) {
	b := dollarBench(t)
	b.deposit("wire", 100, 0)
	lease := b.spend("dc-1", 50)
	refund := []ledger.CorrectionLeg{{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: ledger.USD, Amount: usd + 1}}
	b.refused(&ledger.Correct{Lease: lease, Entry: b.l.EntryCount(), Operator: "ann", Why: "slow", Legs: refund}, ledger.CodeInsufficient)
	b.refused(&ledger.RequestWithdrawal{Party: ledger.PartyTreasury, Currency: ledger.USD, Amount: usd + 1, To: "bank"}, ledger.CodeInsufficient)
	b.refused(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.USD, Amount: usd + 1, Ref: "profit"}, ledger.CodeInsufficient)
	b.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.USD, Amount: usd, Ref: "profit"})
	b.wantCents(4900)
}

func TestM19_HeldEarningsAreNotSold(t *testing.T) {
	b := dollarBench(t)
	b.deposit("wire", 50, 0)
	b.deposit("card", 100, 30)
	b.spend("dc-1", 50)
	b.must(&ledger.SetRate{NUSDPerJoule: 5 * usd}) // the card's money buys few JOULE, and those are all that M18 holds
	b.spend("dc-1", 50)
	b.wantCents(4900)
	b.now += 30 * oneDay
	b.wantCents(9800)
}

func TestM19_AChargebackStopsARequestedPayout(t *testing.T) {
	b := dollarBench(t)
	b.deposit("card", 100, 0)
	b.spend("dc-1", 50)
	id := ledger.WithdrawalID(b.must(dollarRequest(49 * usd)).ID)
	b.must(reversal("dispute", 100))
	if res := b.apply(&ledger.ClaimWithdrawal{Withdrawal: id, Operator: "till"}); res.Code == ledger.CodeOK {
		t.Error("the payout can be claimed")
	}
	b.must(&ledger.CancelWithdrawal{Withdrawal: id})
	b.wantCents(0)
}

func TestM19_AFineTakesItsShareOfTheClaim(t *testing.T) {
	b := dollarBench(t)
	b.must(&ledger.SetPolicy{SliceMs: 60_000})
	b.deposit("wire", 100, 0)
	b.spend("dc-1", 10)
	id := b.report(b.spend("dc-1", 5))
	b.wantCents(900)
	b.must(b.upholding(id, "ann"))
	b.must(&ledger.ApproveFine{Fine: id, Operator: "bob"})
	b.wantCents(900)
	b.now += 7 * oneDay
	b.must(&ledger.Tick{})
	b.wantCents(900)
	if got := b.l.ClaimedDollars(); got != 9*usd {
		t.Errorf("the treasury must keep %d nUSD, want 9 USD", got)
	}
}

func TestM19_NeedsItsRevision(t *testing.T) {
	b := cardBench(t, &ledger.SecondRevision{Number: ledger.RevisionHolds})
	b.refused(&ledger.SetDollarPayouts{On: true}, ledger.CodeForbidden)
	b.refused(dollarRequest(usd), ledger.CodeInvalid)
}

func TestH7_ASuspendedSupplierGetsNoLeasesAndNoPayouts(t *testing.T) {
	b := dollarBench(t)
	b.deposit("wire", 100, 0)
	b.spend("dc-1", 50)
	running := b.open("running")
	requested := ledger.WithdrawalID(b.must(dollarRequest(usd)).ID)
	b.must(&ledger.SetPayoutAddress{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.JOULE, To: "wallet", AutoFrom: joule})

	b.refused(&ledger.SuspendSupplier{Supplier: "nobody", Why: "w"}, ledger.CodeNotFound)
	b.must(&ledger.SuspendSupplier{Supplier: "west-dc", Why: "wrong results"})
	b.l = throughSnapshot(t, b.l)
	for _, cmd := range []ledger.Command{openCommand("new"), earningsRequest(joule), dollarRequest(usd)} {
		b.refused(cmd, ledger.CodeClosed)
	}
	if res := b.apply(&ledger.ClaimWithdrawal{Withdrawal: requested, Operator: "till"}); res.Code == ledger.CodeOK || len(b.l.DuePayouts()) > 0 {
		t.Errorf("a claim of its withdrawal gets %v, and these payouts are due: %v", res.Code, b.l.DuePayouts())
	}
	b.wall(running, 60_000, true)

	b.must(&ledger.ResumeSupplier{Supplier: "west-dc"})
	b.wantCents(4898)
	b.open("again")
}

func TestM19_AStakeDoesNotKeepTheClaimOfWithdrawnJoule(t *testing.T) {
	b := dollarBench(t)
	b.stakeBought(5000)
	b.deposit("wire", 100, 0)
	b.spend("dc-1", 50)
	b.must(&ledger.Withdraw{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.JOULE, Amount: 980 * joule, Ref: "chain"})
	b.must(&ledger.SupplierDeposit{Supplier: "west-dc", Amount: 980 * joule, Ref: "bought back cheaply"})
	b.wantCents(0)
}

// stakeBought gives the first supplier a stake that it hasn't earned.
func (b *bench) stakeBought(joules int64) {
	b.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: joules * joule, Ref: "sold"})
	b.must(&ledger.Bond{Supplier: "west-dc", Amount: ledger.NJ(joules * joule), From: ledger.BondDeposit, Ref: "stake"})
}

func TestM19_ARequestedPayoutDoesNotEvadeAFine(t *testing.T) {
	b := dollarBench(t)
	b.stakeBought(5000)
	b.deposit("wire", 100, 0)
	lease := b.spend("dc-1", 50)
	requested := ledger.WithdrawalID(b.must(dollarRequest(49 * usd)).ID)
	id := b.report(lease)
	b.must(b.upholding(id, "ann"))
	if res := b.apply(&ledger.ApproveFine{Fine: id, Operator: "bob"}); res.Code == ledger.CodeOK {
		t.Fatal("the fine ends the hold, and leaves the payout")
	}
	b.must(&ledger.CancelWithdrawal{Withdrawal: requested})
	b.must(&ledger.ApproveFine{Fine: id, Operator: "bob"})
	b.wantCents(0)
}

// A restore forgets payouts. The operator records them before anybody can request them again.
func TestM19_APaidPayoutCanBeRecorded(t *testing.T) {
	b := dollarBench(t)
	b.deposit("wire", 100, 0)
	b.spend("dc-1", 50)
	b.must(&ledger.StartRecovery{Server: "s1", Backup: true, Since: b.now, At: b.now})
	paid := func(dollars int64) ledger.Command {
		return &ledger.BookOnce{Command: &ledger.Withdraw{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.USD, Amount: dollars * usd, Ref: "sepa"}}
	}
	b.refused(paid(50), ledger.CodeInsufficient)
	b.must(paid(40))
	b.refused(paid(4), ledger.CodeExists)
	b.must(&ledger.ConfirmRecovery{Why: "checked"})
	b.wantCents(900)
	b.wantPayable(9)
}

func TestM19_CreditThatIsConvertedLateGivesNoClaim(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{Base: 60 * usd})
	b.must(&ledger.SecondRevision{})
	b.must(&ledger.SetDollarPayouts{On: true})
	b.must(&ledger.SetCreditLine{Customer: "acme", Limit: 100 * usd, Why: "contract"})
	b.spend("dc-1", 50)
	b.deposit("card", 50, 120)
	b.must(&ledger.Mint{Amount: 1_000_000 * joule, Ref: "m"})
	b.wantCents(0)
}
