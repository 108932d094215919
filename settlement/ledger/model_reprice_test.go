package ledger_test

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

// At these exchange rates, 49 USD are 3,920 and 490 JOULE.
const lowRate, highRate ledger.NUSD = 12_500_000, 100_000_000

// unheldSeller is a seller whose holds have ended.
func unheldSeller(t fataler, rates ...ledger.NUSD) *seller {
	s := newSeller(t, ledger.RevisionLast, rates...)
	s.wait(31)
	return s
}

// earn runs one more lease, whose payment is held for so many days.
func (s *seller) earn(rate ledger.NUSD, days ledger.Time) {
	s.deposit(fmt.Sprint("more ", len(s.leases)), 50, days)
	s.must(&ledger.SetRate{NUSDPerJoule: rate})
	before := s.joules()
	s.leases = append(s.leases, s.spend("dc-1", 50))
	s.earned = append(s.earned, s.joules()-before)
}

// fine issues a fine without a lease.
func (s *seller) fine(amount int64) ledger.FineID {
	s.must(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: ledger.NJ(amount), UnbondMs: 21 * day}})
	s.must(&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: day, RepeatMs: day, DayCapPPM: 1_000_000,
		Rules: []ledger.FineRule{{Reason: ledger.FineBreach, SharePPM: 1_000_000}}}})
	breach := ledger.FineCase{Supplier: "west-dc", Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: s.l.EntryCount()}}}
	id := ledger.FineID(s.must(&ledger.ProposeFine{FineCase: breach, Operator: "ann", Why: "w"}).ID)
	s.must(&ledger.ApproveFine{Fine: id, Operator: "bob"})
	return id
}

// request opens a sale.
func (s *seller) request(amount int64) ledger.WithdrawalID {
	return ledger.WithdrawalID(s.must(dollarRequest(amount)).ID)
}

func (s *seller) wantStake(joules int64) {
	s.t.Helper()
	if got := s.balance("stake/west-dc", ledger.JOULE); max(got-joules*joule, joules*joule-got) > 10_000 {
		s.t.Fatalf("the stake is %d nJ, want %d JOULE", got, joules)
	}
}

// Leases 0 to 2 aren't held, so a sale averages over them. Lease 3 adds no claim, or is charged back.
func TestM20_SalesCommuteWithWhatTakesUnheldEarnings(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(rapid.SampledFrom([]ledger.NUSD{lowRate, 33_333_333, 50_000_000, highRate}), 4, 4).Draw(t, "rates")
		percents := rapid.SliceOfN(rapid.SampledFrom([]int64{100, 50, 10}), 4, 4).Draw(t, "percents")
		chargedBack, fined := rapid.Bool().Draw(t, "charged back"), rapid.Bool().Draw(t, "fined")
		s := unheldSeller(t, rates[:3]...)
		s.stakeBought(5000)
		s.must(&ledger.SetDollarPayouts{On: chargedBack})
		s.earn(rates[3], 0)
		if chargedBack {
			s.must(reversal("dispute", 50))
		}
		s.must(&ledger.SetRate{NUSDPerJoule: rates[1]})

		owed := 49 * usd * (300 - percents[0] - percents[1]) / 100
		s.paid = owed*percents[2]/100 - 10 // less a rounding error
		var sale ledger.WithdrawalID
		requestOrPay := func() {
			if sale == 0 {
				sale = s.request(s.paid)
				return
			}
			s.must(&ledger.ConfirmWithdrawal{Withdrawal: sale, Ref: "out"})
		}
		fineOrCorrect := func() {
			if fined {
				s.fine(s.earned[1] * percents[1] / 100)
				return
			}
			s.takeBack(1, percents[1])
		}
		events := []func(){requestOrPay, requestOrPay, fineOrCorrect, func() { s.wait(2) },
			func() { s.takeBack(0, percents[0]) }, func() { s.takeBack(3, percents[3]) }}
		for _, i := range rapid.Permutation([]int{0, 1, 2, 3, 4, 5}).Draw(t, "order") {
			events[i]()
			s.l = throughSnapshot(t, s.l)
		}
		unclaimed := s.earned[3] * (100 - percents[3]) / 100
		if chargedBack {
			s.sellAndTakeBackHeld(owed, map[int]int64{3: percents[3]})
			unclaimed = 0
		}
		s.wantInTheEnd(owed, unclaimed)
		s.wantStake(5000)
	})
}

func TestM20_ACorrectionRepricesASale(t *testing.T) {
	for name, rates := range map[string][]ledger.NUSD{"high": {highRate, lowRate, lowRate}, "low": {lowRate, highRate, highRate}} {
		t.Run(name+" paid", func(t *testing.T) {
			s := unheldSeller(t, rates...)
			s.sell(98 * usd)
			s.takeBack(0, 100)
			s.wantInTheEnd(98*usd, 0)
		})
		t.Run(name+" cancelled", func(t *testing.T) {
			s := unheldSeller(t, rates...)
			id := ledger.WithdrawalID(s.must(dollarRequest(98 * usd)).ID)
			s.takeBack(0, 100)
			s.must(&ledger.CancelWithdrawal{Withdrawal: id})
			if want := s.earned[1] + s.earned[2]; s.joules() != want {
				t.Errorf("the supplier has %d nJ, want %d", s.joules(), want)
			}
			s.wantInTheEnd(98*usd, 0)
		})
	}
}

func TestM20_ACorrectionOfUnclaimedEarningsLeavesTheClaim(t *testing.T) {
	s := unheldSeller(t, highRate, highRate, lowRate)
	s.must(&ledger.SetCreditLine{Customer: "acme", Limit: 100 * usd, Why: "contract"})
	s.must(s.correction(s.spend("dc-1", 50), 3920*joule))
	s.wantInTheEnd(147*usd, 0)
}

func TestM20_AFineFindsTheJouleThatASaleTook(t *testing.T) {
	s := unheldSeller(t, lowRate, highRate, highRate)
	s.sell(49 * usd)
	s.takeBack(0, 100)
	s.fine(100 * joule)
	s.wantInTheEnd(88*usd, 0)
}

// wantClaim compares the claim up to a rounding error, and checks that the balance is the claim's JOULE and so much more.
func (s *seller) wantClaim(want ledger.DollarClaim, unclaimed int64) {
	s.t.Helper()
	got := s.l.DollarClaim(1)
	isClose := max(got.Dollars-want.Dollars, want.Dollars-got.Dollars) <= 100 && max(got.Amount-want.Amount, want.Amount-got.Amount) <= 100_000
	if !isClose || s.joules() != int64(got.Amount)+unclaimed {
		s.t.Fatalf("the claim is %+v and the balance %d nJ, want %+v and %d nJ more", got, s.joules(), want, unclaimed)
	}
}

// The supplier sells only a part, so it can still choose between the rest's JOULE and USD. In the model, every
// sale takes the average exchange rate of what the supplier keeps in the end. Lease 4 is held all the time.
func TestM20_WhatIsUnsoldDoesNotDependOnTheOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(rapid.SampledFrom([]ledger.NUSD{lowRate, 33_333_333, 50_000_000, highRate}), 5, 5).Draw(t, "rates")
		percents := rapid.SliceOfN(rapid.SampledFrom([]int64{100, 99, 50, 10}), 5, 5).Draw(t, "percents")
		s := unheldSeller(t, rates[:4]...)
		s.earn(rates[4], 30)
		s.must(&ledger.SetRate{NUSDPerJoule: rates[2]})

		var kept ledger.DollarClaim
		for i, percent := range []int64{percents[0], percents[1], percents[2], 0} {
			kept.Amount += ledger.NJ(s.earned[i] - s.earned[i]*percent/100)
			kept.Dollars += ledger.NUSD(49 * usd * (100 - percent) / 100)
		}
		third := (int64(kept.Dollars)*percents[3]/100 - 30) / 3
		var paid, cancelled ledger.WithdrawalID
		interleave(t, [][]func(){
			{func() { paid = s.request(third) }, func() { s.must(&ledger.ConfirmWithdrawal{Withdrawal: paid, Ref: "slow"}) }},
			{func() { cancelled = s.request(third) }, func() { s.must(&ledger.CancelWithdrawal{Withdrawal: cancelled}) }},
			{func() { s.must(&ledger.ConfirmWithdrawal{Withdrawal: s.request(third), Ref: "fast"}) }},
			{func() { s.takeBack(0, percents[0]) }},
			{func() { s.takeBack(1, percents[1]) }},
			{func() { s.fine(s.earned[2] * percents[2] / 100) }, func() { s.wait(2) }},
			{func() { s.takeBack(4, percents[4]) }},
		})

		kept.Amount += ledger.NJ(s.earned[4] - s.earned[4]*percents[4]/100)
		kept.Dollars += ledger.NUSD(49 * usd * (100 - percents[4]) / 100)
		unsold := kept.Dollars - ledger.NUSD(2*third)
		s.wantClaim(ledger.DollarClaim{
			Amount:  ledger.NJ(float64(kept.Amount) * float64(unsold) / float64(kept.Dollars)),
			Dollars: unsold,
		}, 0)
	})
}

// In the model, payouts in either currency take the average exchange rate of what the supplier keeps in the end.
func TestM20_PayoutsInJouleCommuteToo(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(rapid.SampledFrom([]ledger.NUSD{lowRate, 33_333_333, 50_000_000, highRate}), 4, 4).Draw(t, "rates")
		percents := rapid.SliceOfN(rapid.SampledFrom([]int64{100, 50, 10}), 3, 3).Draw(t, "percents")
		shares := rapid.SampledFrom([][2]int64{{0, 49}, {0, 20}, {10, 10}, {20, 2}}).Draw(t, "percent sold, and in each payout in JOULE")
		s := unheldSeller(t, rates...)
		s.must(&ledger.SetRate{NUSDPerJoule: rates[2]})

		var nj, nusd int64
		for i, percent := range append(percents, 0) {
			nj += s.earned[i] - s.earned[i]*percent/100
			nusd += 49 * usd * (100 - percent) / 100
		}
		payOut := func() { s.payOut(earningsRequest(nj / 100 * shares[1])) }
		interleave(t, [][]func(){
			{func() { s.sell(nusd / 100 * shares[0]) }},
			{payOut, payOut},
			{func() { s.takeBack(0, percents[0]) }},
			{func() { s.takeBack(1, percents[1]) }},
			{func() { s.fine(s.earned[2] * percents[2] / 100) }, func() { s.wait(2) }},
		})
		left := 100 - shares[0] - 2*shares[1]
		s.wantClaim(ledger.DollarClaim{Amount: ledger.NJ(nj / 100 * left), Dollars: ledger.NUSD(nusd / 100 * left)}, 0)
	})
}

// At the low rate, the fine takes the claim's remaining JOULE but only an eighth of its USD.
func TestM20_ASmallPayoutInJouleDoesNotTakeAllThatAFineLeaves(t *testing.T) {
	s := unheldSeller(t, highRate, highRate, highRate)
	s.payOut(earningsRequest(10 * joule))
	s.must(&ledger.SetRate{NUSDPerJoule: lowRate})
	s.fine(1460 * joule)
	s.wantInTheEnd(146*usd*7/8, 0)
}

// The fine takes all 1,470 JOULE, at an eighth of the exchange rate at which they were earned.
func TestM20_AVoidedFinePaysNothingTwice(t *testing.T) {
	for _, soldBefore := range []int64{0, 60 * usd, 128 * usd} {
		s := unheldSeller(t, highRate, highRate, highRate)
		s.stakeBought(5000)
		s.sell(soldBefore)
		s.must(&ledger.SetRate{NUSDPerJoule: lowRate})
		id := s.fine(1470 * joule)
		s.sell(128*usd - s.paid)
		s.must(&ledger.VoidFine{Fine: id, Operator: "ann", Why: "w"})
		s.sell(128*usd - s.paid)
		s.wantClaim(ledger.DollarClaim{Amount: 190 * joule, Dollars: 19 * usd}, 0)
		s.wantInTheEnd(147*usd, 0)
		s.wantStake(5000)
	}
}

// The supplier has sold all that it had. It then earns 3,920 JOULE, whose price rises.
func TestM20_LaterEarningsAreNotRepriced(t *testing.T) {
	for name, c := range map[string]struct {
		deduct func(*seller)
		want   ledger.DollarClaim
	}{
		"a fine": {
			func(s *seller) { s.fine(490 * joule); s.wait(2) },
			ledger.DollarClaim{Amount: 3430 * joule},
		},
		"their own correction": {
			func(s *seller) { s.earn(50_000_000, 0); s.takeBack(4, 100) },
			ledger.DollarClaim{Amount: 3920 * joule, Dollars: 49 * usd},
		},
		"a correction of what was sold": { // is paid by selling 0.49 USD more
			func(s *seller) { s.takeBack(0, 1) },
			ledger.DollarClaim{Amount: 3920 * joule * 99 / 100, Dollars: 49 * usd * 99 / 100},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := unheldSeller(t, highRate, highRate, highRate)
			s.sell(147 * usd)
			s.earn(lowRate, 0)
			s.must(&ledger.SetRate{NUSDPerJoule: highRate})
			c.deduct(s)
			s.wantClaim(c.want, 0)
		})
	}
}

func TestM20_ACardsHoldLeavesNoTraceInASalesPrice(t *testing.T) {
	s := newSeller(t, ledger.RevisionLast, lowRate, 50_000_000, 50_000_000)
	s.earn(lowRate, 60)
	s.sell(2450 * cent)
	s.wait(31) // only the last lease is still held
	s.takeBack(3, 100)
	s.wantClaim(ledger.DollarClaim{Amount: (3920 + 2*980) * joule * 5 / 6, Dollars: (2450 + 2*4900) * cent}, 0)
}

func TestM20_ACorrectionAndTheEndOfAHoldCommute(t *testing.T) {
	for _, rates := range [][2]ledger.NUSD{{highRate, lowRate}, {lowRate, highRate}} {
		for _, days := range []ledger.Time{0, 31} {
			s := newSeller(t, ledger.RevisionLast, rates[0], rates[1], rates[1])
			s.sell(49 * usd)
			s.wait(days)
			s.takeBack(0, 100)
			s.wantClaim(ledger.DollarClaim{Amount: ledger.NJ(s.earned[1]), Dollars: 49 * usd}, 0)
		}
	}
}

func TestM20_TheTreasuryDoesNotPayForAnOverpaidSupplier(t *testing.T) {
	for name, overpay := range map[string]func(*seller){
		"in USD":   func(s *seller) { s.sell(99 * usd) },
		"in JOULE": func(s *seller) { s.payOut(earningsRequest(1500 * joule)); s.sell(30 * usd) },
	} {
		t.Run(name, func(t *testing.T) {
			s := unheldSeller(t, lowRate, highRate, highRate)
			overpay(s)
			before := s.l.DollarClaim(1)
			s.refused(s.correction(s.leases[0], s.earned[0]), ledger.CodeInsufficient)
			s.wantClaim(before, 0)
		})
	}
}

func TestM20_AReportAfterASaleLeavesTheStake(t *testing.T) {
	for _, rates := range [][2]ledger.NUSD{{highRate, lowRate}, {lowRate, highRate}} {
		for _, sold := range []int64{0, 98, 146} {
			s := unheldSeller(t, rates[0], rates[0], rates[0])
			s.stakeBought(5000)
			s.earn(rates[1], 0)
			s.sell(sold * usd)
			s.report(s.leases[3])
			s.uphold(3)
			s.wantInTheEnd(146*usd, 0)
			s.wantStake(5000)
		}
	}
}

// The supplier earns at the low rate, and JOULE then gets eight times as expensive. So the fine takes an
// eighth of the claim's JOULE, but all except 1 USD. The sale takes a tenth more than 80 JOULE.
func TestM20_ASmallSaleDoesNotTakeAllThatAFineLeaves(t *testing.T) {
	for _, finedFirst := range []bool{false, true} {
		s := unheldSeller(t, lowRate, lowRate, lowRate)
		s.must(&ledger.SetRate{NUSDPerJoule: lowRate / 100}) // nothing is earned at this rate
		s.must(&ledger.SetRate{NUSDPerJoule: highRate})
		if finedFirst {
			s.fine(1460 * joule)
		}
		s.sell(usd)
		if !finedFirst {
			s.fine(1460 * joule)
		}
		s.wantInTheEnd(usd, (11760-1460-88)*joule)
	}
}

// Each payout takes a quarter of what the fine leaves.
func TestM20_APayoutDuringAFinesEscrowCostsTheSame(t *testing.T) {
	for _, rate := range []ledger.NUSD{lowRate, 50_000_000, highRate} {
		kept := ledger.DollarClaim{Amount: 4500 * joule, Dollars: 147*usd - 400*rate}
		for _, payout := range []*ledger.RequestWithdrawal{dollarRequest(int64(kept.Dollars / 4)), earningsRequest(int64(kept.Amount / 4))} {
			for turn := range 3 {
				s := unheldSeller(t, highRate, highRate, lowRate)
				s.must(&ledger.SetRate{NUSDPerJoule: rate})
				events := []func(){func() { s.fine(400 * joule) }, func() { s.wait(2) }}
				for _, event := range slices.Insert(events, turn, func() { s.payOut(payout) }) {
					event()
				}
				s.wantClaim(ledger.DollarClaim{Amount: kept.Amount * 3 / 4, Dollars: kept.Dollars * 3 / 4}, 0)
			}
		}
	}
}

func TestM20_AFineLeavesTheEarningsThatComeDuringItsEscrow(t *testing.T) {
	s := unheldSeller(t, lowRate, lowRate, lowRate)
	s.stakeBought(5000)
	s.sell(147 * usd)
	s.fine(490 * joule)
	s.earn(highRate, 0)
	s.wantInTheEnd(196*usd, 0)
	s.wantStake(5000 - 490)
}

func TestM20_ClaimsAndFinesOutlastTheRevision(t *testing.T) {
	s := newSeller(t, ledger.RevisionDollars, highRate, lowRate, lowRate)
	s.must(&ledger.SetRate{NUSDPerJoule: highRate})
	s.fine(100 * joule)
	s.must(ledger.RevisionClaims.Command())
	s.sell(147 * usd)
	s.wantInTheEnd(147*usd*8230/8330, 0) // the fine keeps the claim's average exchange rate
}

// The fine is worth 49 USD. The claim has an eighth of its JOULE, and the stake pays the rest.
func TestM20_AFineIsNotPaidWithBothTheStakeAndTheClaim(t *testing.T) {
	for _, sold := range []int64{0, 1} {
		s := unheldSeller(t, lowRate, lowRate, lowRate)
		s.stakeBought(5000)
		s.sell(147 * usd)
		s.wait(1)
		s.earn(highRate, 0)
		s.sell(sold)
		s.must(&ledger.SetRate{NUSDPerJoule: lowRate})
		s.fine(3920 * joule)
		s.wantInTheEnd(147*usd+49*usd*7/8, 0)
		s.wantStake(5000 - 3430)
	}
}

// At the low rate, the first fine takes all JOULE but only an eighth of the USD.
func TestM20_AFineThatFindsNoJouleTakesItsDollars(t *testing.T) {
	s := unheldSeller(t, highRate, highRate, highRate)
	s.must(&ledger.SetRate{NUSDPerJoule: lowRate})
	s.fine(1470 * joule)
	s.wait(2)
	s.fine(1470 * joule)
	s.wantInTheEnd(147*usd*6/8, 0)
}
