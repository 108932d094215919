package ledger_test

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

// This file tests claims from which fines, corrections and payouts take more than they have.

// overdrawnTrader plays some events. Before them, the supplier has earned 490 JOULE for 49 USD, and has enough
// other JOULE for every fine. Fines of kind f or F become final at once, and the others stay in escrow.
func overdrawnTrader(t fataler, events []claimEvent) *trader {
	return overdrawnTraderAt(t, ledger.RevisionLast, events)
}

func overdrawnTraderAt(t fataler, revision ledger.Revision, events []claimEvent) *trader {
	s := newTraderAt(t, revision)
	s.playAll("L1000 G500000")
	for _, e := range events {
		s.play(e)
		if e.kind == 'f' || e.kind == 'F' {
			s.now += 3000
			s.must(&ledger.Tick{})
		}
	}
	return s
}

// recomputedClaim returns the claim after a cancelled request, which makes the ledger fold the periods again.
// New earnings alone are only added to the stored claim.
func (s *trader) recomputedClaim() ledger.DollarClaim {
	s.playAll("j1 N1")
	return s.l.DollarClaim(1)
}

func isNearInUSD(a, b ledger.NUSD) bool { return max(a-b, b-a) <= 1000 }

// The fines take all JOULE before the last lease, which earns 490 JOULE for 49 USD. At 0.0125 USD, a fine leaves
// 42.875 USD of the first lease, and at 0.04 USD it leaves 29.40.
func TestM19_AFineInEscrowDoesNotPriceAnother(t *testing.T) {
	const afterCheapFine, afterMiddleFine, afterExpensiveFine = 91_875 * usd / 1000, 7840 * cent, 49 * usd
	for script, want := range map[string]ledger.NUSD{
		"X125 f4000 X1000 e5000 L1000":                            afterCheapFine,
		"X125 f4000 X1000 e5000 L1000 V5000":                      afterCheapFine,
		"X1000 e5000 X125 f4000 L1000 V5000":                      afterCheapFine,
		"X1000 f4000 X125 e5000 L1000":                            afterExpensiveFine,
		"X1000 f4000 X125 e5000 L1000 V5000":                      afterExpensiveFine,
		"X125 f4000 X1000 R1 E1 L1000 V1":                         afterCheapFine,
		"X400 f4000 X125 e30 L1000":                               afterMiddleFine,
		"X125 e30 X400 f4000 L1000 V30":                           afterMiddleFine,
		"X125 e4000 L400 X500 f20000 L125 L125 X1000 f1200 L1000": afterExpensiveFine,
		"X125 f4000 X1000 f5000 L1000":                            afterExpensiveFine,
		"X125 f400 e401 L125 X400 f4000 L1000 V401":               afterExpensiveFine,
		"X125 f4000 X1000 e5000 s30 L1000 V5000 N30":              afterCheapFine,
	} {
		got := overdrawnTrader(t, parseTrade(script)).recomputedClaim()
		if !isNearInUSD(got.Dollars, want) || got.Amount != 490*joule {
			t.Errorf("%s: the claim is %+v, want 490 JOULE and %d nUSD", script, got, want)
		}
	}
}

// Other JOULE has paid for the fines of the first period. A later deduction from that period takes the last lease's earnings.
func TestM19_ALaterDeductionDoesNotGrowACover(t *testing.T) {
	for _, script := range []string{
		"L1000 X400 f4000 X125 f20001 L500 C1",
		"L1000 X125 f20000 X1000 f1001 L1000 R1 F1",
		"X125 f4000 X1000 f490 L1000 C1",
		"L1000 L1000 f20000 L1000 C1 X125 R2 E2 V2 R3 E3 V3",
	} {
		events := parseTrade("L1000 " + script)[1:] // overdrawnTrader has played lease 1
		got := overdrawnTrader(t, events).recomputedClaim().Dollars
		if !isNearInUSD(got, 0) {
			t.Errorf("%s: the claim is %d nUSD, want 0", script, got)
		}
	}
}

// The fines take all USD before the 131 leases, which begin more periods than the ledger keeps.
// From RevisionUndo on, the 131 sales wait.
func TestM20_AFineInEscrowKeepsItsPeriod(t *testing.T) {
	for _, script := range []string{"X1000 e1000", "X1000 f4000 X125 e4000", "S1 L1000 e2000"} {
		for revision, each := range map[ledger.Revision]ledger.NUSD{ledger.RevisionClaims: 48, ledger.RevisionUndo: 49} {
			s := overdrawnTraderAt(t, revision, parseTrade(script+strings.Repeat(" L1000 S1", 131)))
			s.wait(8)
			got := s.recomputedClaim().Dollars
			if !isNearInUSD(got, 131*each*usd) {
				t.Errorf("%s, revision %d: the claim is %d nUSD, want 131 times %d USD", script, revision, got, each)
			}
		}
	}
}

func TestM20_IfEveryPeriodHasAFineInEscrowTheOldestMovesWithItsCover(t *testing.T) {
	s := overdrawnTrader(t, parseTrade(strings.Repeat("X1000 e1000 L1000 ", 131)))
	s.wait(8)
	if got := s.recomputedClaim().Dollars; !isNearInUSD(got, 49*usd) {
		t.Errorf("the claim is %d nUSD, want the last lease's 49 USD", got)
	}
}

// drawOverdrawingEvents returns events for overdrawnTrader, each with its own story.
func drawOverdrawingEvents(t *rapid.T, kinds string) []claimEvent {
	var events []claimEvent
	earned := []int64{jouleAt(highRate, 49)}
	for i, kind := range rapid.SliceOfN(rapid.SampledFrom([]rune(kinds)), 2, 10).Draw(t, "kinds") {
		e := claimEvent{kind: kind, story: 10 + i, rate: tradedRates.Draw(t, "rate")}
		switch kind {
		case 'L':
			earned = append(earned, jouleAt(e.rate, 49))
		case 'C':
			e.lease = rapid.IntRange(0, len(earned)-1).Draw(t, "lease")
			e.amount = earned[e.lease] / 2
		case 'S', 's':
			e.amount = 30 * usd
		default:
			e.amount = rapid.SampledFrom([]int64{10, 400, 4000, 20_000}).Draw(t, "amount") * joule
		}
		events = append(events, e)
	}
	return events
}

func TestM19_EarningsAddExactlyTheirDollars(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		events := drawOverdrawingEvents(t, "LLeeffCSsJ")
		s := overdrawnTrader(t, events)
		before := s.recomputedClaim().Dollars
		s.playAll("L1000")
		after := s.recomputedClaim().Dollars
		if !isNearInUSD(after, before+49*usd) {
			t.Fatalf("after %v, earnings of 49 USD take the claim from %d to %d nUSD", events, before, after)
		}
	})
}

func TestM19_VoidedFinesLeaveTheClaimAsItWas(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		events := drawOverdrawingEvents(t, "LLeeff")
		voided := overdrawnTrader(t, events)
		isVoided := func(e claimEvent) bool { return e.kind == 'e' }
		for _, e := range events {
			if isVoided(e) {
				voided.play(claimEvent{kind: 'V', story: e.story})
			}
		}
		neverFined := overdrawnTrader(t, slices.DeleteFunc(slices.Clone(events), isVoided))
		got, want := voided.recomputedClaim().Dollars, neverFined.recomputedClaim().Dollars
		if !isNearInUSD(got, want) {
			t.Fatalf("after %v, the claim is %d nUSD, and %d without the voided fines", events, got, want)
		}
	})
}

// The first lease's earnings are held or taken back after a sale that is no larger than a rounding error.
func TestM19_LaterEarningsPayForATinySale(t *testing.T) {
	for _, sold := range []int64{1, 100} {
		for _, script := range []string{"H1 L1000", "L1000 H1", "C1 L1000", "L1000 C1"} {
			s := newTrader(t)
			events := parseTrade("L1000 " + script)
			s.play(events[0])
			s.play(claimEvent{kind: 'G', amount: joule})
			s.sell(sold)
			for _, e := range events[1:] {
				s.play(e)
			}
			want := ledger.NUSD(49*usd - sold)
			if got := s.l.PayableDollars(s.now, 1); got != want {
				t.Errorf("a sale of %d nUSD, then %s: %d nUSD are payable, want %d", sold, script, got, want)
			}
		}
	}
}
