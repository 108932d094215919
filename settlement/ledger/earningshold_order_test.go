package ledger_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

// The model follows each dollar from its payment to its lease. A charge may span payments, and wait for its conversion.
func TestM18_EachDollarIsHeldAsLongAsItsPayment(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newTrader(t)
		s.playAll("L1000 L1000")
		var unspent []ledger.Time // each dollar's waiting days
		for i, days := range []ledger.Time{0, 3, 10, 60} {
			dollars := rapid.SampledFrom([]int{10, 30, 50, 100}).Draw(t, "payment")
			if days == 60 {
				dollars = 400
			}
			s.deposit(fmt.Sprint("payment", i), int64(dollars), days)
			unspent = append(unspent, slices.Repeat([]ledger.Time{days}, dollars)...)
		}
		leases := []ledger.LeaseID{s.open("a"), s.open("b"), s.open("c")}
		spent := map[ledger.LeaseID][]ledger.Time{}
		var waited ledger.Time
		s.chargeAndConvert(t, func() {
			if rapid.IntRange(0, 3).Draw(t, "0 waits") == 0 {
				s.wait(6)
				s.playAll("X1000")
				waited += 6
			}
			lease := rapid.SampledFrom(leases).Draw(t, "lease")
			s.charge(lease, false)
			spent[lease], unspent = append(spent[lease], unspent[:50]...), unspent[50:]
		})

		for _, step := range rapid.Permutation(append(leases, 0, 0)).Draw(t, "corrected leases, or 0 for a wait") {
			if step == 0 {
				s.wait(6)
				waited += 6
			} else if count := len(spent[step]); count > 0 {
				taken := rapid.SampledFrom([]int{count, count / 2, 10}).Draw(t, "dollars corrected")
				s.must(s.correction(step, int64(taken)*98*joule/10))
				spent[step] = spent[step][:count-taken]
			}
			cents := int64(9800)
			for _, days := range slices.Concat(spent[leases[0]], spent[leases[1]], spent[leases[2]]) {
				if days <= waited {
					cents += 98
				}
			}
			if got := int64(s.l.Payable(s.now, 1)); (got+1000)/(joule/10) != cents {
				t.Fatalf("%d nJ are payable, want %d cents' worth; holds: %+v", got, cents, s.l.EarningsHolds(s.now, 1))
			}
		}
	})
}

// chargeAndConvert charges six times, while the treasury has no JOULE, a few, or enough.
func (s *trader) chargeAndConvert(t *rapid.T, charge func()) {
	for range 6 {
		if all := s.balance("treasury", ledger.JOULE); all > 0 {
			s.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: all, Ref: "all"})
		}
		if minted := rapid.SampledFrom([]ledger.NJ{0, 200, 5000}).Draw(t, "minted"); minted > 0 {
			s.must(&ledger.Mint{Amount: minted * joule, Ref: "more"})
		}
		charge()
		s.l = throughSnapshot(t, s.l)
	}
	s.must(&ledger.Mint{Amount: 10_000 * joule, Ref: "more"})
}

// threeCards pays for a lease with each of three cards.
func (s *trader) threeCards() (leases []ledger.LeaseID) {
	s.playAll("L1000 L1000")
	for i, days := range []ledger.Time{20, 30, 60} {
		s.deposit(fmt.Sprint("card", i), 50, days)
		leases = append(leases, s.spend("dc-1", 50))
	}
	return leases
}

// payableOverTime plays steps after threeCards. A step's last letter is the number of a card and its lease.
func (s *trader) payableOverTime(steps []string) (seen []wealth) {
	leases := s.threeCards()
	for j, step := range steps {
		i := step[len(step)-1] - '0'
		switch strings.TrimRight(step, "012") {
		case "correct":
			s.must(s.correction(leases[i], 490*joule))
		case "halve":
			s.must(s.correction(leases[i], 245*joule))
		case "fine":
			s.convict(leases[i])
		case "chargeback":
			s.chargeBack(fmt.Sprint("card", i), 50)
		case "transfer":
			s.deposit(fmt.Sprint(step, j), 50, 0)
		case "card":
			s.deposit(step, 50, 90)
		case "wait":
			s.wait(22)
		}
		s.l = throughSnapshot(s.t, s.l)
	}
	for range 4 {
		seen = append(seen, s.payable())
		s.wait(22)
	}
	return seen
}

func TestM18_ACorrectionOfReleasedEarningsPaysForNoOtherCardsChargeback(t *testing.T) {
	s := newTrader(t)
	leases := s.threeCards()
	s.must(s.correction(leases[2], 245*joule))
	s.must(&ledger.RestrictPayouts{Customer: "acme", Ref: ledger.EarningsRefPrefix + "west-dc"}) // releases all holds
	before := s.payable()
	s.chargeBack("card1", 50)
	if held := before.claimUSD - s.payable().claimUSD; held != 49*usd {
		t.Errorf("the chargeback holds %d nUSD, want the 49 USD that its card has paid the supplier", held)
	}
}

func TestM18_CorrectionsAndFinesCommuteWithTheCustomersPayments(t *testing.T) {
	for first, second := range map[string]string{
		"correct0 transfer transfer":                                  "transfer transfer correct0",
		"correct2 chargeback0 transfer":                               "chargeback0 transfer correct2",
		"fine2 chargeback2 chargeback1 transfer":                      "chargeback2 chargeback1 transfer fine2",
		"correct0 halve1 fine2 chargeback0 chargeback1 card transfer": "chargeback0 halve1 fine2 chargeback1 card correct0 transfer",
		"halve0 correct1 chargeback0 wait wait chargeback1 transfer":  "halve0 chargeback0 wait wait chargeback1 correct1 transfer",
	} {
		a, b := newTrader(t).payableOverTime(strings.Fields(first)), newTrader(t).payableOverTime(strings.Fields(second))
		if !slices.EqualFunc(a, b, wealth.isNear) {
			t.Errorf("%s: %+v is payable, but %+v after %s", first, a, b, second)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		events := rapid.Permutation(strings.Fields("chargeback0 chargeback1 chargeback2 transfer transfer card wait wait")).Draw(t, "events")
		events = events[:rapid.IntRange(1, 5).Draw(t, "count")]
		taken := rapid.Permutation(strings.Fields("correct halve fine keep keep")).Draw(t, "taken back")[:3]
		if slices.Contains(taken, "fine") { // an old lease can't be reported
			events = slices.DeleteFunc(events, func(event string) bool { return event == "wait" })
		}
		var seen [2][]wealth
		for i := range seen {
			steps := slices.Clone(events)
			for lease, how := range taken {
				steps = slices.Insert(steps, rapid.IntRange(0, len(steps)).Draw(t, "place"), fmt.Sprint(how, lease))
			}
			seen[i] = newTrader(t).payableOverTime(steps)
		}
		if !slices.EqualFunc(seen[0], seen[1], wealth.isNear) {
			t.Fatalf("%+v is payable in one order, and %+v in another", seen[0], seen[1])
		}
	})
}

// The refund covers one card. The other two can still be taken back, so the earnings of two leases stay held.
func TestM18_ARefundedCorrectionEndsNoOtherHold(t *testing.T) {
	for _, isOneCorrection := range []bool{true, false} {
		for i := range 3 {
			s := newTrader(t)
			lease := s.threeCards()[i]
			legs := []ledger.CorrectionLeg{
				{From: ledger.PartySupplier, To: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 490 * joule},
				{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: ledger.USD, Amount: 50 * usd},
			}
			if !isOneCorrection {
				s.must(s.correction(lease, 490*joule))
				legs = legs[1:]
			}
			s.must(&ledger.Correct{Lease: lease, Entry: s.l.EntryCount(), Operator: "ann", Why: "w", Legs: legs})
			s.wantCents(9800)
		}
	}
}
