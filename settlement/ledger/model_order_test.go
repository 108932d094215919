package ledger_test

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

// seller is a bench whose first supplier has earned from several leases, each at its own exchange rate.
type seller struct {
	*bench
	leases []ledger.LeaseID
	earned []int64 // nJ, by lease
	paid   int64   // nUSD
}

// newSeller runs a lease of 50 USD, which earns 49, at each rate. A wire pays for all but the last two, and a card for those.
func newSeller(t fataler, revision ledger.Revision, rates ...ledger.NUSD) *seller {
	s := &seller{bench: newBench(t, ledger.USD, ledger.Prices{Base: 60 * usd})}
	s.must(revision.Command())
	s.must(&ledger.Mint{Amount: 1_000_000 * joule, Ref: "m"})
	s.must(&ledger.SetPolicy{FeePPM: 20_000, SliceMs: 60_000})
	s.must(&ledger.SetDollarPayouts{On: true})
	s.deposit("wire", 50*int64(len(rates)-2), 0)
	s.deposit("card", 100, 30)
	for _, rate := range rates {
		s.must(&ledger.SetRate{NUSDPerJoule: rate})
		before := s.joules()
		s.leases = append(s.leases, s.spend("dc-1", 50))
		s.earned = append(s.earned, s.joules()-before)
	}
	return s
}

func (s *seller) joules() int64 { return s.balance("supplier/west-dc", ledger.JOULE) }

// sell pays out the payable USD, up to a limit.
func (s *seller) sell(limit int64) {
	amount := min(limit, int64(s.l.PayableDollars(s.now, 1)))
	if amount > 0 {
		s.payOut(dollarRequest(amount))
		s.paid += amount
	}
}

func (s *seller) payOut(request *ledger.RequestWithdrawal) {
	id := ledger.WithdrawalID(s.must(request).ID)
	s.l = throughSnapshot(s.t, s.l)
	s.must(&ledger.ClaimWithdrawal{Withdrawal: id, Operator: "till"})
	s.must(&ledger.ConfirmWithdrawal{Withdrawal: id, Ref: "out"})
}

func (s *seller) correction(lease ledger.LeaseID, amount int64) ledger.Command {
	return &ledger.Correct{Lease: lease, Entry: s.l.EntryCount(), Operator: "ann", Why: "w",
		Legs: []ledger.CorrectionLeg{{From: ledger.PartySupplier, To: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: amount}}}
}

func (s *seller) takeBack(i int, percent int64) {
	s.must(s.correction(s.leases[i], s.earned[i]*percent/100))
}

func (s *seller) uphold(i int) {
	f, _ := s.l.ReportOf(s.leases[i])
	s.must(s.upholding(f.ID, "ann"))
	s.must(&ledger.ApproveFine{Fine: f.ID, Operator: "bob"})
}

func (s *seller) wait(days ledger.Time) {
	s.now += days * oneDay
	s.must(&ledger.Tick{})
}

// wantInTheEnd sells all once the waiting periods are over, and compares up to a rounding error.
func (s *seller) wantInTheEnd(nusd, nj int64) {
	s.t.Helper()
	s.wait(60)
	s.sell(1000 * usd)
	if max(s.paid-nusd, nusd-s.paid) > 100 || max(s.joules()-nj, nj-s.joules()) > 10_000 {
		s.t.Fatalf("the supplier got %d nUSD and has %d nJ, want %d and %d", s.paid, s.joules(), nusd, nj)
	}
}

// takeBackRest corrects what takeBack has left of a lease.
func (s *seller) takeBackRest(i int, percent int64) {
	if percent < 100 {
		s.must(s.correction(s.leases[i], s.earned[i]-s.earned[i]*percent/100))
	}
}

// sellAndTakeBackHeld checks that the supplier gets its USD during a hold, and that the held leases can then be corrected.
func (s *seller) sellAndTakeBackHeld(nusd int64, correctedPercents map[int]int64) {
	s.t.Helper()
	s.wait(60)
	s.sell(1000 * usd)
	if max(s.paid-nusd, nusd-s.paid) > 100 {
		s.t.Fatalf("the supplier got %d nUSD during the hold, want %d", s.paid, nusd)
	}
	for i := range s.leases {
		if percent, isHeld := correctedPercents[i]; isHeld {
			s.takeBackRest(i, percent)
		}
	}
}

// interleave runs the events of several stories in a random order. The events of one story keep their order.
func interleave(t *rapid.T, stories [][]func()) {
	var turns []int
	for i, story := range stories {
		for range story {
			turns = append(turns, i)
		}
	}
	for _, i := range rapid.Permutation(turns).Draw(t, "order") {
		stories[i][0]()
		stories[i] = stories[i][1:]
	}
}

// The model adds up each lease's USD, and knows no order. Leases 0 and 1 are paid by wire and stay as they are,
// lease 2 is reported, and leases 3 and 4 share a card's hold.
func TestM20_SalesHoldsCorrectionsAndFinesCommute(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(rapid.SampledFrom([]ledger.NUSD{12_500_000, 33_333_333, 50_000_000, 100_000_000}), 5, 5).Draw(t, "rates")
		percents := rapid.SliceOfN(rapid.SampledFrom([]int64{10, 50, 100}), 2, 2).Draw(t, "corrected")
		upheld, chargedBack := rapid.Bool().Draw(t, "upheld"), rapid.Bool().Draw(t, "charged back")
		s := newSeller(t, ledger.RevisionLast, rates...)

		sellAll := func() { s.sell(1000 * usd) }
		report := []func(){func() { s.report(s.leases[2]) }, sellAll}
		stories := [][]func(){{func() { s.sell(10 * usd) }}, {func() { s.takeBack(3, percents[0]) }}, {func() { s.takeBack(4, percents[1]) }}}
		wantUSD := int64(3 * 49 * usd)
		if upheld {
			report = append(report, func() { s.uphold(2) }, sellAll, func() { s.wait(8) }, sellAll)
			wantUSD -= 49*usd + int64(ledger.ReportFineMin)
		}
		if chargedBack {
			stories = append(stories, []func(){func() { s.must(reversal("dispute", 100)) }})
		} else {
			wantUSD += 49 * usd * (200 - percents[0] - percents[1]) / 100
		}
		stories = append(stories, report)

		interleave(t, stories)
		if chargedBack {
			s.sellAndTakeBackHeld(wantUSD, map[int]int64{3: percents[0], 4: percents[1]})
		}
		s.wantInTheEnd(wantUSD, 0)
	})
}

func TestM20_PayoutsLeaveHeldEarningsAlone(t *testing.T) {
	payouts := map[string]func(*seller){
		"in USD":   func(s *seller) { s.payOut(dollarRequest(2450 * cent)) },
		"in JOULE": func(s *seller) { s.payOut(earningsRequest(490 * joule)) },
		"recorded": func(s *seller) {
			s.must(&ledger.Withdraw{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.USD, Amount: 2450 * cent, Ref: "sepa"})
		},
	}
	for name, payHalf := range payouts {
		t.Run(name, func(t *testing.T) {
			for _, rate := range []ledger.NUSD{12_500_000, 100_000_000} {
				s := newSeller(t, ledger.RevisionLast, 50_000_000, rate, rate)
				s.wantCents(4900)
				payHalf(s)
				s.takeBack(1, 100)
				s.takeBack(2, 100)
				if got := s.l.DollarClaim(1); got != (ledger.DollarClaim{Amount: 490 * joule, Dollars: 2450 * cent}) {
					t.Errorf("rate %d: the claim is %+v, want half of the wire's earnings", rate, got)
				}
			}
		})
	}
}

func TestM20_ACorrectionLeavesTheDollarsThatItDoesNotTake(t *testing.T) {
	s := newSeller(t, ledger.RevisionLast, 50_000_000, 50_000_000, 12_500_000)
	s.wait(31)
	s.sell(49 * usd) // at the average rate, which leaves just the last lease's JOULE
	s.takeBack(2, 100)
	s.wantInTheEnd(98*usd, 0)
}

// A sale at the average rate may take JOULE that a later chargeback holds. The wire's other USD must still be paid.
func TestM20_ASaleAndALateChargebackCommute(t *testing.T) {
	for _, rate := range []ledger.NUSD{12_500_000, 33_333_333, 100_000_000} {
		for _, soldBefore := range []int64{0, 10, 30, 48} {
			s := newSeller(t, ledger.RevisionLast, 50_000_000, rate, rate)
			s.wait(31)
			s.sell(soldBefore * usd)
			s.must(reversal("dispute", 100))
			s.sell(1000 * usd)
			if s.paid > 49*usd || s.paid < 49*usd-100 {
				t.Errorf("rate %d, %d USD sold before: the supplier got %d nUSD, want 49 USD", rate, soldBefore, s.paid)
			}
		}
	}
}

func TestM20_APayoutInJouleDoesNotTakeAllDollarsThatHaveNoJoule(t *testing.T) {
	s := newSeller(t, ledger.RevisionLast, 50_000_000, 12_500_000, 12_500_000)
	s.wait(31)
	s.sell(30 * usd)
	s.must(reversal("dispute", 100))
	s.must(&ledger.Withdraw{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.JOULE, Amount: 60 * joule, Ref: "chain"})
	s.wantClaim(ledger.DollarClaim{Amount: 6960 * joule, Dollars: 116 * usd}, 0) // 60 JOULE are 1 USD of the claim
	s.wantCents(1600)                                                            // and 3 USD of the wire's earnings
}

func TestM20_ACorrectionOfAnEarlierLeaseReleasesNoHold(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(rapid.SampledFrom([]ledger.NUSD{25_000_000, 33_333_333, 50_000_000}), 3, 3).Draw(t, "rates")
		s := newSeller(t, ledger.RevisionLast, rates...)
		events := []func(){
			func() { s.takeBack(0, 50) },
			func() { s.takeBack(1, 10) },
			func() { s.takeBack(2, 50) },
			func() { s.sell(20 * usd) },
			func() { s.must(reversal("dispute", 100)) },
			func() { s.wait(31) },
		}
		for _, i := range rapid.Permutation([]int{0, 1, 2, 3, 4, 5}).Draw(t, "order") {
			events[i]()
		}
		s.sell(1000 * usd)
		if want := int64(2450 * cent); max(s.paid-want, want-s.paid) > 100 {
			t.Fatalf("the supplier got %d nUSD, want half of the wire's 49 USD", s.paid)
		}
	})
}

func TestM20_EarningsAreNotTakenTwice(t *testing.T) {
	s := newSeller(t, ledger.RevisionLast, 50_000_000, 50_000_000, 50_000_000)
	s.report(s.leases[0])
	s.uphold(0)
	s.refused(s.correction(s.leases[0], s.earned[0]), ledger.CodeInsufficient)
	s.wantInTheEnd(97*usd, 0)
}

func TestM20_AFineWithoutALeaseKeepsItsValue(t *testing.T) {
	for _, finalFirst := range []bool{false, true} {
		s := newSeller(t, ledger.RevisionLast, 100_000_000, 12_500_000, 50_000_000)
		s.must(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 100 * joule, UnbondMs: 21 * day}})
		s.must(&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: day, RepeatMs: day, DayCapPPM: 1_000_000,
			Rules: []ledger.FineRule{{Reason: ledger.FineBreach, SharePPM: 1_000_000}}}})
		breach := ledger.FineCase{Supplier: "west-dc", Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: s.l.EntryCount()}}}
		id := ledger.FineID(s.must(&ledger.ProposeFine{FineCase: breach, Operator: "ann", Why: "w"}).ID)
		s.must(&ledger.ApproveFine{Fine: id, Operator: "bob"}) // 100 JOULE, or 5 USD
		s.now++
		s.must(&ledger.SetRate{NUSDPerJoule: usd})
		if finalFirst {
			s.wait(2)
		}
		s.sell(1000 * usd)
		s.takeBack(1, 100)
		s.wantInTheEnd(93*usd, 0)
	}
}

func TestM20_ACorrectionOfALeaseInJouleLeavesTheClaim(t *testing.T) {
	s := newSeller(t, ledger.RevisionLast, 50_000_000, 50_000_000, 50_000_000)
	s.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 1000 * joule, Ref: "sold"})
	s.must(&ledger.CreateCustomer{Name: "coins", Namespace: "coins", PayIn: ledger.JOULE})
	s.must(&ledger.Deposit{Customer: "coins", Currency: ledger.JOULE, Amount: 1000 * joule, Ref: "chain"})
	before := s.joules()
	lease := s.open("coins", func(c *ledger.OpenLease) { c.Namespace = "coins" })
	s.wall(lease, 60_000, true)
	s.must(s.correction(lease, s.joules()-before))
	s.wantInTheEnd(147*usd, 0)
}

// Holds on earnings that aren't in the claim must not let a supplier take the USD and keep the JOULE.
func TestM20_AHoldDoesNotMakeASaleCheaper(t *testing.T) {
	for reported, days := range map[bool]ledger.Time{false: 30, true: 0} {
		s := &seller{bench: dollarBench(t)}
		s.deposit("wire", 50, 0)
		s.deposit("card", 100, days)
		s.spend("dc-1", 50)
		s.must(&ledger.SetDollarPayouts{})
		s.must(&ledger.SetRate{NUSDPerJoule: 12_500_000})
		lease := s.spend("dc-1", 5)
		if reported {
			s.report(lease)
		}
		before := s.joules()
		s.sell(10 * usd)
		if sold := before - s.joules(); sold != 200*joule {
			t.Errorf("reported is %t: 10 USD cost %d nJ, want 200 JOULE", reported, sold)
		}
	}
}

func TestM20_OldJournalsKeepTheAverageRate(t *testing.T) {
	s := newSeller(t, ledger.RevisionDollars, 50_000_000, 12_500_000, 10_000_000)
	s.wantCents(1470)
	s.must(ledger.RevisionClaims.Command())
	s.wantCents(4900)
}
