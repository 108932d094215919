package ledger_test

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

func (s *trader) playAll(script string) {
	for _, e := range parseTrade(script) {
		if e.kind == '^' {
			s.must(ledger.RevisionClaims.Command())
		} else {
			s.play(e)
		}
	}
}

// One card pays for two leases, with other earnings and a payout between them.
func TestM18_AHoldOverSeveralPeriodsCoversItsCorrections(t *testing.T) {
	for between, rates := range map[string][2]ledger.NUSD{
		"L1000 J400 L125 L125 L125":  {lowRate, lowRate},
		"L1000 J400 L1000":           {lowRate, highRate},
		"L125 S40 L1000 L1000 L1000": {highRate, highRate},
		"L125 J3000 L1000 L1000":     {highRate, lowRate},
	} {
		for _, first := range []int{0, 1} {
			for _, inUSD := range []bool{true, false} {
				s := newTrader(t)
				s.deposit("card", 100, 30)
				var corrections []ledger.Command
				for i, script := range []string{between, ""} {
					s.must(&ledger.SetRate{NUSDPerJoule: rates[i]})
					corrections = append(corrections, s.correction(s.spend("dc-1", 50), jouleAt(rates[i], 49)))
					s.playAll(script)
				}
				s.must(&ledger.Forget{})
				s.l = throughSnapshot(t, s.l)
				if holds := s.l.EarningsHolds(s.now, 1); len(holds) != 1 {
					t.Errorf("%s: got %+v, want one hold for the payment", between, holds)
				}
				for _, correction := range []ledger.Command{corrections[first], corrections[1-first]} {
					if payable := int64(s.l.Payable(s.now, 1)); !inUSD && payable > 0 {
						s.payOut(earningsRequest(payable))
					}
					s.sell(1000 * usd)
					s.must(correction)
				}
			}
		}
	}
}

func TestM18_HoldsAndLeasesOutlastTheRevision(t *testing.T) {
	for _, script := range []string{"H2 ^ J400 L125", "^ J400 L125 H2", "^ J400 L125 R2"} {
		s := newTraderAt(t, ledger.RevisionDollars)
		s.playAll("L1000 L125 " + script)
		if got := int64(s.l.PayableDollars(s.now, 1)); got > 58*usd+100 || got < 57*usd-100 {
			t.Errorf("%s: %d nUSD are payable, want 58 USD, less a report's fine", script, got)
		}
	}
}

// A lease spends a transfer at the low rate, and then a card payment at the high one.
func TestM18_AHoldKeepsItsDollarsWhenItsJouleIsCorrected(t *testing.T) {
	s := newTrader(t)
	s.deposit("transfer", 50, 0)
	s.deposit("card", 50, 30)
	lease := s.open("a")
	for i, rate := range []ledger.NUSD{lowRate, highRate} {
		s.must(&ledger.SetRate{NUSDPerJoule: rate})
		s.charge(lease, i == 1)
	}
	s.must(reversal("dispute", 50))
	s.must(s.correction(lease, 490*joule))
	s.wantCents(4900)
}

func TestM20_WhatIsPayableIsNotBlocked(t *testing.T) {
	s := newTrader(t)
	s.stakeBought(tradersStake)
	s.playAll("L1000 L125 e3002 H2")
	s.must(&ledger.ClaimWithdrawal{Withdrawal: s.request(int64(s.l.PayableDollars(s.now, 1))), Operator: "till"})
}

func TestM20_JouleThatIsDueIsNotCalledHeld(t *testing.T) {
	s := newTrader(t)
	s.playAll("L1000 S10 L1000 S88 R1 F1")
	s.wait(1) // a payout waits until the fine is final
	s.playAll("L1000")
	if res := s.apply(earningsRequest(s.joules())); !strings.Contains(res.Msg, "the rest is due for sales") {
		t.Errorf("got %+v", res)
	}
}

// spendInParts runs one lease that spends 50 USD at each exchange rate. A script follows the first 50 USD.
func (s *trader) spendInParts(script string, rates ...ledger.NUSD) ledger.LeaseID {
	lease := s.open("parts")
	for i, rate := range rates {
		s.play(claimEvent{kind: 'X', rate: rate})
		s.charge(lease, i == len(rates)-1)
		if i == 0 {
			s.playAll(script)
		}
	}
	return lease
}

// One lease spends a payment that stays, and then card payments whose earnings are corrected.
func TestM20_ALeasesCardEarningsKeepTheirOwnValue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(tradedRates, 2, 4).Draw(t, "rates")
		payout := rapid.SampledFrom([]string{"", "P400", "Q20"}).Draw(t, "payout")
		s := newTrader(t)
		s.deposit("first", 50, rapid.SampledFrom([]ledger.Time{0, 1}).Draw(t, "waiting days"))
		var held int64
		for i, rate := range rates[1:] {
			s.deposit(fmt.Sprint("card", i), 50, ledger.Time(20+i))
			held += jouleAt(rate, 49)
		}
		lease := s.spendInParts(payout, rates...)
		s.wait(2)
		owed := 49*usd - map[string]int64{"P400": 400 * int64(rates[0]), "Q20": 20 * usd}[payout]
		correctHalf := func() {
			s.l = throughSnapshot(t, s.l)
			s.must(s.correction(lease, held/2))
		}
		chargeBack := func() {
			for i := range rates[1:] {
				s.chargeBack(fmt.Sprint("card", i), 50)
			}
		}
		sellAll := func() {
			s.sell(1000 * usd)
			if max(s.paid-owed, owed-s.paid) > 200 {
				t.Fatalf("the supplier got %d nUSD, want %d", s.paid, owed)
			}
		}
		interleave(t, [][]func(){{chargeBack, sellAll}, {correctHalf, correctHalf}, {func() { s.wait(31) }}})
		s.wantInTheEnd(owed, 0)
	})
}

func TestM18_ACorrectionOfAForgottenLeaseReducesItsHold(t *testing.T) {
	s := trade(t, parseTrade("L1000 S10 L125 H2"))
	le := s.lease(s.leases[1])
	for range 3 {
		s.wait(40)
		s.must(&ledger.Forget{})
	}
	s.must(&ledger.RecallLease{Lease: le.ID, Customer: le.Customer, Host: le.Host, Charged: 50 * usd, Paid: 3920 * joule, Fee: 80 * joule})
	s.must(s.correction(le.ID, 1960*joule))
	s.wantCents(3900)
}

// The payout in JOULE takes USD at an average that the held lease has raised, so the claim has less than the hold's USD.
func TestM20_AHoldLeavesPayableWhatItsCorrectionWould(t *testing.T) {
	for _, script := range []string{"J2400 H2", "H2 J2400", "C2 J2400"} {
		s := trade(t, parseTrade("L125 L1000 "+script))
		s.wantCents(1900)
		s.sell(19 * usd)
	}
}

// In each turn a card pays for a lease and is held for five turns, and the supplier takes all that is payable.
func TestM20_PayoutsInJouleLeaveDollarsPayableBesideCardHolds(t *testing.T) {
	s := newTrader(t)
	var unpaid int
	for turn := range 80 {
		s.earn([]ledger.NUSD{lowRate, highRate}[turn/6%2], 5)
		s.wait(1)
		payable := int64(s.l.PayableDollars(s.now, 1))
		if turn >= 5 && payable == 0 {
			unpaid++
		}
		if turn%2 == 0 {
			s.sell(payable)
		} else if amount := int64(s.l.Payable(s.now, 1)); amount > 0 {
			s.payOut(earningsRequest(amount))
		}
	}
	if unpaid > 0 {
		t.Errorf("no USD was payable in %d of 75 turns", unpaid)
	}
	for held := 76; held < 80; held++ {
		s.takeBack(held, 100)
	}
}

// JOULE from a correction in the supplier's favour adds no claim, so taking it back must leave other leases' claims.
func TestM20_CorrectionsTakeALeasesClaimOnlyOnce(t *testing.T) {
	for _, script := range []string{"C1 G490 C1", "G490 C1 C1"} {
		s := trade(t, parseTrade("L1000 L1000 L1000 "+script))
		s.wantInTheEnd(98*usd, 0)
	}
}

// Transfers pay for two leases. A card pays for two more, of which one is fined and the other corrected.
func TestM18_AFinalFinePassesItsHoldToTheRemedy(t *testing.T) {
	for _, c := range []struct {
		steps   string
		waiting ledger.Time
		cents   int64
	}{
		{"chargeback correct fine", 60, 9700},
		{"fine", 60, 9700},
		{"fine chargeback", 60, 9700},
		{"chargeback fine", 60, 9700},
		{"fine chargeback", 0, 9700},
		{"chargeback fine", 0, 9700},
		{"fine withdraw chargeback", 0, 4800},
	} {
		for fined := range 2 {
			t.Run(fmt.Sprint(c, fined), func(t *testing.T) {
				s := newTrader(t)
				s.playAll("L500 L500")
				s.deposit("card", 100, c.waiting)
				leases := []ledger.LeaseID{s.spend("dc-1", 50), s.spend("dc-1", 50)}
				remedy := &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.JOULE, Amount: 1000 * joule, To: "wallet"}
				for step := range strings.FieldsSeq(c.steps) {
					switch step {
					case "chargeback":
						s.must(reversal("dispute", 100))
					case "correct":
						s.must(s.correction(leases[fined], 980*joule))
					case "withdraw":
						s.payOut(remedy)
					case "fine":
						s.convict(leases[fined])
					}
					s.l = throughSnapshot(t, s.l)
				}
				s.wantCents(c.cents)
				s.must(s.correction(leases[1-fined], 980*joule))
				s.wantCents(c.cents)

				remedy.Amount = 21 * joule // the supplier's own money has paid the penalty of 20 JOULE
				s.refused(remedy, ledger.CodeInsufficient)
				if c.steps == "fine" {
					s.wait(60)
					s.must(remedy)
					return
				}
				s.must(&ledger.WriteOff{Customer: "acme", Amount: 100 * usd, Operator: "ann", Why: "w"})
				s.refused(remedy, ledger.CodeInsufficient)
				s.wantCents(c.cents)
			})
		}
	}
}

// One lease spends a transfer and then a card payment. Payouts in USD are on for only one of them.
func TestM20_ACorrectionTakesTheClaimOfItsOwnPayment(t *testing.T) {
	for claimed, cents := range []int64{4900, 0} {
		s := newTrader(t)
		s.deposit("transfer", 50, 0)
		s.deposit("card", 50, 30)
		lease := s.open("a")
		for i := range 2 {
			s.must(&ledger.SetRate{NUSDPerJoule: highRate})
			s.must(&ledger.SetDollarPayouts{On: i == claimed})
			s.charge(lease, i == 1)
		}
		s.must(reversal("dispute", 50))
		for range 2 {
			s.l = throughSnapshot(t, s.l)
			s.must(s.correction(lease, 245*joule))
			s.wantCents(cents)
		}
	}
}

func TestM20_AFineLeavesTheClaimThatACorrectionTook(t *testing.T) {
	for script, dollars := range map[string]int64{"C1 G490 R1 E1": 97, "G490 C1 R1 E1": 97, "C1 G490 J200 R1 E1": 77, "C1 G490 R1 E1 J200": 77} {
		trade(t, parseTrade("L1000 L1000 L1000 "+script)).wantInTheEnd(dollars*usd, 0)
	}
}

// The fine takes what a transfer has paid. During its escrow, the lease goes on with a card.
func TestM18_AFineReleasesNoLaterEarningsOfItsLease(t *testing.T) {
	s := newTrader(t)
	s.playAll("L1000")
	s.deposit("transfer", 50, 0)
	s.deposit("card", 50, 30)
	lease := s.open("a")
	s.charge(lease, false)
	s.fines[0] = ledger.FineID(s.must(&ledger.ReportLease{Lease: lease, Customer: "acme", Why: "w"}).ID)
	s.play(claimEvent{kind: 'E'})
	s.charge(lease, true)
	s.wait(8)
	s.wantCents(4800)
}

// convict reports a lease of "acme", and waits until its fine is final.
func (s *trader) convict(lease ledger.LeaseID) {
	s.fines[0] = ledger.FineID(s.must(&ledger.ReportLease{Lease: lease, Customer: "acme", Why: "w"}).ID)
	s.play(claimEvent{kind: 'F'})
	s.wait(1)
	s.l = throughSnapshot(s.t, s.l)
}

func TestM18_AWithdrawnRemedyIsHeldOnce(t *testing.T) {
	s := newTrader(t)
	s.playAll("L500 L500 L500")
	s.deposit("card", 100, 0)
	s.convict(s.spend("dc-1", 50))
	s.convict(s.spend("dc-1", 50))
	s.payOut(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.JOULE, Amount: 980 * joule, To: "wallet"})
	s.wantCents(14500)
	s.must(reversal("dispute", 100))
	s.wantCents(9600)
}

// A transfer pays for the fined lease. While that is open, a card pays for another lease, at a lower exchange rate.
func TestM18_AFineReleasesNoMoreJouleThanItTook(t *testing.T) {
	for _, spent := range []uint64{25, 50, 51} {
		s := newTraderAt(t, ledger.RevisionDollars) // whose holds name no payment
		s.playAll("L1000 J490")
		s.deposit("transfer", 50, 0)
		s.deposit("card", 100, 60)
		lease := s.open("a")
		s.charge(lease, false)
		s.payOut(earningsRequest(490 * joule))
		s.play(claimEvent{kind: 'X', rate: lowRate})
		s.spend("dc-1", spent)
		s.playAll("^")
		s.convict(lease)
		if nj, nusd := s.l.Payable(s.now, 1), s.l.PayableDollars(s.now, 1); nj > 0 || nusd > 0 {
			t.Errorf("of the card's %d USD, %d nJ or %d nUSD are payable, want nothing", spent, nj, nusd)
		}
	}
}

// The chargeback comes while the customer's request for its remedy is open.
func TestM18_ARequestedRemedyIsHeldUnlessItIsBeingPaid(t *testing.T) {
	for isClaimed, cents := range map[bool]int64{false: 9700, true: 4800} {
		s := newTrader(t)
		s.playAll("L500 L500")
		s.deposit("card", 50, 0)
		s.convict(s.spend("dc-1", 50))
		request := &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.JOULE, Amount: 1000 * joule, To: "wallet"}
		claim := &ledger.ClaimWithdrawal{Withdrawal: ledger.WithdrawalID(s.must(request).ID), Operator: "till"}
		if isClaimed {
			s.must(claim)
		}
		s.must(reversal("dispute", 50))
		s.wantCents(cents)
		if !isClaimed {
			s.must(&ledger.WriteOff{Customer: "acme", Amount: 50 * usd, Operator: "ann", Why: "w"})
			s.refused(claim, ledger.CodeInsufficient)
		}
	}
}

func TestM18_AnEarlierRemedyDoesNotCountAsWithdrawn(t *testing.T) {
	s := newTrader(t)
	s.playAll("L500 L500")
	s.deposit("transfer", 50, 0)
	s.convict(s.spend("dc-1", 50))
	s.payOut(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.JOULE, Amount: 1000 * joule, To: "wallet"})
	s.wait(10)
	s.playAll("X500")
	s.deposit("card", 50, 0)
	s.convict(s.spend("dc-1", 50))
	s.chargeBack("card", 50)
	s.wantCents(9600)
}

func TestM18_ALateChargebackPassesOverAnotherCardsFinedLease(t *testing.T) {
	s := newTrader(t)
	s.playAll("L1000 L1000")
	s.deposit("first", 50, 1)
	s.deposit("card", 50, 60)
	s.spend("dc-1", 50)
	fined := s.spend("dc-1", 50)
	s.wait(2)
	s.convict(fined)
	s.chargeBack("first", 50)
	s.wantCents(9700)
}

func TestM18_AnEarlierLeasesCorrectionDoesNotPayForAChargeback(t *testing.T) {
	s := newTrader(t)
	s.playAll("L1000 L1000")
	s.deposit("transfer", 50, 0)
	earlier := s.spend("dc-1", 50)
	s.wait(5)
	s.playAll("X1000")
	s.deposit("card", 50, 60)
	s.spend("dc-1", 50)
	s.must(&ledger.RestrictPayouts{Customer: "acme", Ref: ledger.EarningsRefPrefix + "west-dc"})
	s.must(s.correction(earlier, 490*joule))
	s.chargeBack("card", 50)
	s.wantCents(9800)
}
