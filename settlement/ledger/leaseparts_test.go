package ledger_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

// charge makes a lease of "acme" spend 50 USD more.
func (s *trader) charge(lease ledger.LeaseID, isLast bool) {
	const ms = 50 * 60_000
	s.now += ms
	s.wallMs[lease] += ms
	total := ledger.Totals{WallMs: s.wallMs[lease]}
	s.must(&ledger.UsageBatch{Host: 1, Records: []ledger.Record{s.record(lease, total, isLast)}})
}

func (s *trader) payable() wealth {
	return wealth{claimUSD: int64(s.l.PayableDollars(s.now, 1)), supplierJoule: int64(s.l.Payable(s.now, 1))}
}

// shift is some other events, and then 50 USD of work for "acme" at one exchange rate.
type shift struct {
	before string
	rate   ledger.NUSD
}

// work plays the shifts with one lease for all of them, or with a lease for each. It returns what each lease has earned.
func (s *trader) work(shifts []shift, inOneLease bool) (leases []ledger.LeaseID, earned []int64) {
	for i, sh := range shifts {
		s.playAll(sh.before)
		s.play(claimEvent{kind: 'X', rate: sh.rate})
		if i == 0 || !inOneLease {
			leases = append(leases, s.open(fmt.Sprint("shift", i)))
			earned = append(earned, 0)
		}
		s.charge(leases[len(leases)-1], !inOneLease || i == len(shifts)-1)
		earned[len(earned)-1] += jouleAt(sh.rate, 49)
		s.l = throughSnapshot(s.t, s.l)
	}
	return leases, earned
}

var drawnShifts = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) shift {
	earnings := rapid.SampledFrom([]string{"L1000", "L125", "L400 L1000"}).Draw(t, "other earnings")
	payout := rapid.SampledFrom([]string{"J100", "S10", "J300 L125", "", "s5 L500 N5"}).Draw(t, "payout")
	return shift{before: earnings + " " + payout, rate: tradedRates.Draw(t, "rate")}
}), 2, 5)

// TestM20_AllEventsCommute holds leases that earn in one period to an exact model.
func TestM20_ALongLeaseCountsAsItsShiftsWould(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shifts := drawnShifts.Draw(t, "shifts")
		waiting := rapid.SampledFrom([]ledger.Time{0, 30}).Draw(t, "waiting days")
		steps := rapid.Permutation([]string{"chargeback", "correct half", "correct half", "J50 S5"}).Draw(t, "steps")
		dollars := 50 * int64(len(shifts))
		var seen [2][]wealth
		for i, inOneLease := range []bool{true, false} {
			s := newTrader(t)
			s.stakeBought(1)
			s.deposit("card", dollars, waiting)
			leases, earned := s.work(shifts, inOneLease)
			for _, step := range steps {
				switch step {
				case "chargeback":
					s.chargeBack("card", dollars)
				case "correct half":
					for j, lease := range leases {
						s.must(s.correction(lease, earned[j]/2))
					}
				default:
					s.playAll(step)
				}
				s.l = throughSnapshot(t, s.l)
				seen[i] = append(seen[i], s.wealth(), s.payable())
			}
		}
		for i, got := range seen[0] {
			if !got.isNear(seen[1][i]) {
				t.Fatalf("after step %d, one lease gives %+v, and several give %+v", i/2, got, seen[1][i])
			}
		}
	})
}

func TestM20_AReportTakesALongLeaseFromItsOwnPeriods(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shifts := drawnShifts.Draw(t, "shifts")
		start := func(inOneLease bool) (*trader, []ledger.LeaseID, []int64) {
			s := newTrader(t)
			s.deposit("transfer", 50*int64(len(shifts)), 0)
			leases, earned := s.work(shifts, inOneLease)
			s.playAll("X1000")
			return s, leases, earned
		}
		corrected, leases, earned := start(false)
		for i, lease := range leases {
			corrected.must(corrected.correction(lease, earned[i]))
		}
		corrected.playAll("e10") // the least fine of a report is 1 USD
		want := corrected.payable()

		s, leases, _ := start(true)
		check := func(when string) {
			s.l = throughSnapshot(t, s.l)
			if got := s.payable(); !got.isNear(want) {
				t.Fatalf("%s, %+v is payable, want %+v", when, got, want)
			}
		}
		s.fines[0] = ledger.FineID(s.must(&ledger.ReportLease{Lease: leases[0], Customer: "acme", Why: "w"}).ID)
		check("during the report")
		s.play(claimEvent{kind: 'E'})
		check("with the fine in escrow")
		s.wait(8)
		check("after the fine")
	})
}

// While the corrected lease is open, a card pays for another lease.
func TestM18_ACorrectionLeavesTheHoldOfAnOverlappingLease(t *testing.T) {
	for _, rates := range [][2]ledger.NUSD{{lowRate, highRate}, {highRate, lowRate}} {
		for name, c := range map[string]struct {
			waiting       ledger.Time
			isChargedBack bool
		}{"a transfer": {}, "an earlier card": {waiting: 1}, "a transfer, and a chargeback": {isChargedBack: true}} {
			s := newTrader(t)
			s.deposit("first", 50, c.waiting)
			s.deposit("card", 100, 60)
			s.play(claimEvent{kind: 'X', rate: rates[0]})
			lease := s.open("a")
			s.charge(lease, false)
			s.wait(2)
			s.play(claimEvent{kind: 'X', rate: rates[1]})
			s.spend("dc-1", 80)
			if c.isChargedBack {
				s.must(reversal("dispute", 100))
			}
			s.l = throughSnapshot(t, s.l)
			s.must(s.correction(lease, jouleAt(rates[0], 49)))
			if got := s.payable(); !got.isNear(wealth{}) {
				t.Errorf("%s at %v: %+v is payable, want nothing", name, rates, got)
			}
		}
	}
}

// A restore refuses more than 128 shares, and the parts of a forgotten lease.
func TestM17_ALeasesPeriodsAreBoundedAndForgotten(t *testing.T) {
	s := newTrader(t)
	s.playAll("L1000")
	s.deposit("card", 140*50, 30)
	lease := s.open("long")
	for i := range 140 {
		s.charge(lease, i == 139)
		s.playAll("J1")
	}
	s.l = throughSnapshot(t, s.l)
	s.must(s.correction(lease, 140*490*joule))
	for range 3 {
		s.wait(40)
		s.must(&ledger.Forget{})
	}
	if !s.l.Forgotten(lease) {
		t.Fatal("the lease isn't forgotten")
	}
	s.l = throughSnapshot(t, s.l)
	if got, want := s.payable(), (wealth{claimUSD: 35 * usd, supplierJoule: 350 * joule}); !got.isNear(want) {
		t.Errorf("%+v is payable, want %+v", got, want)
	}
}

func (s *trader) chargeBack(payment string, dollars int64) {
	amount := ledger.NUSD(dollars * usd)
	s.must(&ledger.ReversePayment{Customer: "acme", Amount: amount, Ref: "dispute of " + payment,
		Deposits: []ledger.ReversedDeposit{{Ref: payment, Amount: amount}}, Operator: "till", Why: "w"})
}

// chargeWithoutJoule charges leases while the treasury is empty, and then fills it.
func (s *trader) chargeWithoutJoule(leases ...ledger.LeaseID) {
	s.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: s.balance("treasury", ledger.JOULE), Ref: "all"})
	for _, lease := range leases {
		s.charge(lease, false)
	}
	s.must(&ledger.Mint{Amount: 10_000 * joule, Ref: "more"})
}

// Each story returns a lease, and an event that comes before or after that lease's correction or fine.
// The supplier has 98 USD from other customers, and all else that "acme" has spent stays held.
func TestM18_TakingALeaseBackEndsOnlyItsOwnHolds(t *testing.T) {
	for name, story := range map[string]func(*trader) (ledger.LeaseID, func()){
		"its card's period ends": func(s *trader) (ledger.LeaseID, func()) {
			s.deposit("first", 50, 3)
			s.deposit("card", 100, 60)
			lease := s.spend("dc-1", 50)
			s.spend("dc-1", 50)
			return lease, func() { s.wait(4) }
		},
		"another card is charged back": func(s *trader) (ledger.LeaseID, func()) {
			s.deposit("first", 50, 1)
			s.deposit("card", 100, 60)
			lease := s.open("a")
			s.charge(lease, false)
			s.wait(2)
			s.playAll("X1000")
			s.spend("dc-1", 80)
			return lease, func() { s.chargeBack("card", 100) }
		},
		"its hold has passed to a later card": func(s *trader) (ledger.LeaseID, func()) {
			s.deposit("first", 50, 2)
			lease := s.spend("dc-1", 50)
			s.deposit("card", 50, 60)
			s.chargeBack("first", 50)
			return lease, func() { s.wait(3) }
		},
		"its card is charged back after its period": func(s *trader) (ledger.LeaseID, func()) {
			s.deposit("first", 50, 1)
			s.deposit("card", 100, 60)
			lease := s.open("a")
			s.charge(lease, false)
			s.wait(2)
			s.spend("dc-1", 50)
			return lease, func() { s.chargeBack("first", 50) }
		},
		"a card without a period is charged back": func(s *trader) (ledger.LeaseID, func()) {
			s.deposit("transfer", 50, 0)
			s.deposit("card", 50, 0)
			lease, other := s.open("a"), s.open("b")
			s.charge(lease, true)
			s.charge(other, true)
			return lease, func() { s.chargeBack("card", 50) }
		},
		"it is converted late, before another card's lease": func(s *trader) (ledger.LeaseID, func()) {
			s.deposit("first", 50, 3)
			s.deposit("card", 100, 60)
			lease, other := s.open("a"), s.open("b")
			s.chargeWithoutJoule(lease, other)
			return lease, func() { s.wait(4) }
		},
		"it is converted late, after another card's lease": func(s *trader) (ledger.LeaseID, func()) {
			s.deposit("first", 50, 3)
			s.deposit("card", 100, 60)
			other, lease := s.open("a"), s.open("b")
			s.chargeWithoutJoule(lease, other)
			return lease, func() { s.wait(4) }
		},
		"six cards have paid for it": func(s *trader) (ledger.LeaseID, func()) {
			for i := range 6 {
				s.deposit(fmt.Sprint("card", i), 50, ledger.Time(30+i))
			}
			return s.spendInParts("", slices.Repeat([]ledger.NUSD{highRate}, 6)...), func() { s.chargeBack("card0", 50) }
		},
		"it is converted late, before a card's lease": func(s *trader) (ledger.LeaseID, func()) {
			s.deposit("transfer", 50, 0)
			s.deposit("card", 100, 60)
			lease, other := s.open("a"), s.open("b")
			s.chargeWithoutJoule(lease, other)
			return lease, func() { s.chargeBack("card", 100) }
		},
	} {
		for steps, cents := range map[string]int64{"correct event": 9800, "event correct": 9800, "fine event": 9700, "event fine": 9700} {
			t.Run(name+": "+steps, func(t *testing.T) {
				s := newTrader(t)
				s.playAll("L1000 L1000")
				lease, event := story(s)
				earned := int64(max(1, s.wallMs[lease]/(50*60_000))) * 490 * joule
				do := map[string]func(){"event": event, "fine": func() { s.convict(lease) }, "correct": func() { s.must(s.correction(lease, earned)) }}
				for step := range strings.FieldsSeq(steps) {
					s.l = throughSnapshot(t, s.l)
					do[step]()
				}
				s.wantCents(cents)
			})
		}
	}
}

// A transfer and up to three cards of one customer pay for two leases each. In the end, only the earnings that were
// neither taken back nor paid by a card that is still at risk are payable.
func TestM18_HoldsFollowTheirPaymentsInAnyOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newTrader(t)
		s.playAll("L1000 L125")
		waiting := []ledger.Time{0, 20, 21, 60}[:rapid.IntRange(2, 4).Draw(t, "payments")]
		for i, days := range waiting {
			s.deposit(fmt.Sprint("payment", i), 100, days)
		}
		s.deposit("unspent", 10, 90) // what open leases set aside
		cents := int64(9800)
		var stories [][]func()
		var beforeWait []func()
		var isFined bool
		for i, days := range waiting {
			isChargedBack := days > 0 && rapid.Bool().Draw(t, "charged back")
			if isChargedBack {
				beforeWait = append(beforeWait, func() { s.chargeBack(fmt.Sprint("payment", i), 100) })
			}
			for j := range 2 {
				rate := tradedRates.Draw(t, "rate")
				s.play(claimEvent{kind: 'X', rate: rate})
				lease := s.open(fmt.Sprint("lease", 2*i+j))
				s.charge(lease, j == 1 || rapid.Bool().Draw(t, "ends"))
				if rapid.Bool().Draw(t, "sale") {
					s.playAll("S1")
					cents -= 100
				}
				correctHalf := func() { s.must(s.correction(lease, jouleAt(rate, 49)/2)) }
				halves := rapid.IntRange(0, 2).Draw(t, "halves taken back")
				if halves == 2 && !isFined && rapid.Bool().Draw(t, "by a fine") {
					isFined = true
					cents -= 100
					s.fines[0] = ledger.FineID(s.must(&ledger.ReportLease{Lease: lease, Customer: "acme", Why: "w"}).ID)
					beforeWait = append(beforeWait, func() { s.playAll("F0 X500 X500 X500") })
				} else {
					stories = append(stories, slices.Repeat([]func(){correctHalf}, halves))
				}
				if days < 25 && !isChargedBack {
					cents += 4900 - 2450*int64(halves)
				}
			}
		}
		beforeWait = rapid.Permutation(beforeWait).Draw(t, "chargebacks and the fine")
		stories = append(stories, append(beforeWait, func() { s.wait(25) }), []func(){func() { s.l = throughSnapshot(t, s.l) }})
		interleave(t, stories)
		if got := s.payable().claimUSD; (got+1000)/cent != cents {
			t.Fatalf("%d nUSD are payable, want %d cents; holds: %+v", got, cents, s.l.EarningsHolds(s.now, 1))
		}
	})
}
