package ledger_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/tools/longtest"
)

// This file tests that a voided fine or a cancelled payout leaves no trace.

func isWait(res ledger.Result) bool {
	return res.Code == ledger.CodeInsufficient && strings.Contains(res.Msg, "try again once")
}

func stakedTrader(t fataler, revision ledger.Revision, stake int64) *trader {
	s := newTraderAt(t, revision)
	if stake > 0 {
		s.stakeBought(stake)
	}
	return s
}

// playWords plays the words of parseTrade, in which fines of kind f and F are final before the next event, and
// ^0 begins RevisionUndo. It returns the positions of the words that were refused.
func (s *trader) playWords(words []string) (refused []int) {
	for i, e := range parseTrade(strings.Join(words, " ")) {
		if e.kind == '^' {
			s.must(ledger.RevisionUndo.Command())
			continue
		}
		clear(s.refusals)
		s.play(e)
		if len(s.refusals) > 0 {
			refused = append(refused, i)
		}
		if e.kind == 'f' || e.kind == 'F' {
			s.now += 3000
			s.must(&ledger.Tick{})
		}
		if e.kind == 'e' && len(words) < 20 { // a long script would take seconds
			s.l = throughSnapshot(s.t, s.l)
		}
	}
	return refused
}

// outcome is what a supplier has once its fines are final.
type outcome struct{ payableUSD, payableJoule, stake int64 }

func (s *trader) outcome() outcome {
	s.wait(8)
	s.l = throughSnapshot(s.t, s.l)
	stake, _ := s.l.Stake(1)
	return outcome{int64(s.l.PayableDollars(s.now, 1)), int64(s.l.Payable(s.now, 1)), int64(stake.Bonded)}
}

func (o outcome) String() string {
	return fmt.Sprintf("%.2f USD, %.2f JOULE and a stake of %.2f", float64(o.payableUSD)/usd, float64(o.payableJoule)/joule, float64(o.stake)/joule)
}

// isWithin reports whether two outcomes differ by no more than a rounding error, and so much JOULE at highRate.
func (o outcome) isWithin(other outcome, nj int64) bool {
	near := func(a, b, tolerance int64) bool { return max(a-b, b-a) <= tolerance }
	return near(o.payableUSD, other.payableUSD, 1000+nj/(usd/int64(highRate))) &&
		near(o.payableJoule, other.payableJoule, 100_000+nj) && near(o.stake, other.stake, 100_000+nj)
}

// Each script gives the same as another without its undone events. A command that has to wait is repeated, or left out of both.
func TestM20_UndoneEventsLeaveNoTrace(t *testing.T) {
	sales := strings.Repeat(" L125 S20 L1000 S20", 70)
	soldOut := strings.Repeat(" L1000 S49", 140)
	payouts := strings.Repeat(" L125 J1500 L1000 J1500", 70)
	for _, c := range []struct {
		name          string
		stake         int64
		script, other string
		waits         int
		cents         int64 // payable in the end
	}{
		{"a voided fine", 0, "L1000 G500000 S49 e490 L1000 C1 V490 C1", "L1000 G500000 S49 L1000 C1", 1, 0},
		{"a cancelled payout", 0, "L1000 j200 f401 L400 C1 N200 C1", "L1000 f401 L400 C1", 1, 890},
		{"a void after 140 sales", 0, "L1000 e400" + sales + " V400", "L1000" + sales, 0, 410900},
		{"a fine in escrow in every period", 0, "L1000 G500000 e1000" + strings.Repeat(" L1000 S1 e10", 131),
			"L1000 G500000 f1000" + strings.Repeat(" L1000 f10", 131), 131, 628800},
		{"a cancelled sale", tradersStake, "L1000 s49 f400 L400 C1 N49 C1", "L1000 f400 L400 C1", 1, 900},
		{"a won appeal", tradersStake, "L500 S30 e401 L625 C1 V401 C1", "L500 S30 L625 C1", 1, 1900},
		{"a voided fine beside final ones", tradersStake, "L500 e901 f400 L1000 f900 V901 L1000 J400", "L500 f400 L1000 f900 L1000 J400", 0, 2600},

		{"a report's fine instead of the correction", tradersStake, "L1000 S49 e490 L1000 R1 F1 V490", "L1000 S49 L1000 R1 F1", 0, 0},
		{"a void after 140 payouts in JOULE", 0, "L1000 e400" + payouts + " V400", "L1000" + payouts, 0, 222284},
		{"a cancellation after 140 sales", 0, "L1000 j400" + sales + " N400", "L1000" + sales, 0, 410900},
		{"a payout in JOULE beside an overdrawing fine", tradersStake, "L1000 G900 e4001 L125 J910 V4001 J910", "L1000 G900 L125 J910", 1, 9777},
		{"a report's fine beside a voided cover", tradersStake, "L1000 G100 e900 L1000 R1 F1 V900", "L1000 G100 L1000 R1 F1", 0, 4800},
		{"a voided fine that has moved a payout", tradersStake, "L125 L125 J4002 L1000 J26 f908 L125 R3 E3 L500 V3 R2 F2",
			"L125 L125 J4002 L1000 J26 f908 L125 L500 R2 F2", 0, 5459},
		{"a dismissed report after 140 sales", 0, soldOut + " L1000 e900 L1000 R142 V142", soldOut + " L1000 e900 L1000", 0, 4900},
		{"the same with a stake", tradersStake, soldOut + " L1000 e900 L1000 R142 V142", soldOut + " L1000 e900 L1000", 0, 4900},
		{"a void after 140 sales and another fine", tradersStake, soldOut + " L1000 e100 f900 L1000 V100", soldOut + " L1000 f900 L1000", 0, 4900},
		{"a cancellation after 140 sales and a fine", tradersStake, soldOut + " L1000 j100 f900 L1000 N100", soldOut + " L1000 f900 L1000", 0, 4900},
		{"two voids", tradersStake, "L1000 e300 e400 f900 V300 V400", "L1000 f900", 0, 0},
		{"a later fine that is voided too", tradersStake, "L1000 e400 e900 V400 V900", "L1000", 0, 4900},
		{"a fine that found no stake", 300, "L1000 e700 f900 V700 L1000", "L1000 f900 L1000", 0, 4900},
		{"a fine that took what sales need", tradersStake, "L125 X500 S21 e402 L1000 S25 f4007 V402 L125", "L125 X500 S21 L1000 S25 f4007 L125", 0, 4900},
		{"a cheap fine after an older one", tradersStake, "L500 L400 e4003 X125 e206 L500 V206", "L500 L400 e4003 L500", 0, 5880},
		{"a correction that moves a payout", tradersStake, "L400 L1000 X125 f903 J404 L125 s26 L1000 C1 N26 C1 L125", "L400 L1000 X125 f903 J404 L125 L1000 C1 L125", 1, 17099},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, other := stakedTrader(t, ledger.RevisionLast, c.stake), stakedTrader(t, ledger.RevisionLast, c.stake)
			refused := s.playWords(strings.Fields(c.script))
			if len(refused) != c.waits || s.waits != c.waits {
				t.Errorf("words %v were refused, %d of them to wait, want %d", refused, s.waits, c.waits)
			}
			if refused := other.playWords(strings.Fields(c.other)); len(refused) > 0 {
				t.Fatalf("words %v of the other script were refused", refused)
			}
			got, want := s.outcome(), other.outcome()
			if !got.isWithin(want, 0) || (got.payableUSD+1000)/cent != c.cents {
				t.Errorf("got %v, want %v, and %d cents", got, want, c.cents)
			}
		})
	}
}

// The supplier has no stake, and requests all of its JOULE. It cancels the request once it has been fined.
func TestF4_AnOpenPayoutNeitherDelaysNorDodgesAFine(t *testing.T) {
	for _, hasClaim := range []bool{false, true} {
		for _, fine := range []string{"e900", "f900"} {
			s := newTrader(t)
			s.must(&ledger.SetDollarPayouts{On: hasClaim})
			refused := s.playWords([]string{"L1000", "G510", "j1000", fine, "N1000"})
			f, _ := s.l.Fine(1)
			if len(refused) > 0 || f.Plan.Taken() != 900*joule || s.outcome().payableJoule != 100*joule {
				t.Errorf("%s, with a claim: %v: words %v were refused, the fine took %d nJ, and the supplier has %v",
					fine, hasClaim, refused, f.Plan.Taken(), s.outcome())
			}
		}
	}
}

// At most 200 JOULE may be fined in a day. Four fines find nothing, because an open payout has all of the supplier's JOULE.
func TestF4_FinesThatAreTakenAgainKeepTheCapAndPayTheCustomer(t *testing.T) {
	for name, c := range map[string]struct {
		remedyMs uint64
		undone   []string // before and after the fines
		remedy   ledger.NJ
	}{
		"without a payout":          {3_600_000, nil, 200 * joule},
		"a cancelled payout":        {3_600_000, []string{"j1000", "N1000"}, 200 * joule},
		"the fine finds a part":     {3_600_000, []string{"j950", "N950"}, 200 * joule},
		"a schedule without remedy": {0, []string{"j1000", "N1000"}, 0},
	} {
		s := newTrader(t)
		s.must(&ledger.SetDollarPayouts{On: false})
		s.playWords([]string{"L1000", "G510"})
		s.playWords(c.undone[:len(c.undone)/2])
		s.must(&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: 7 * day, RepeatMs: day, DayCapPPM: 500_000,
			Rules: []ledger.FineRule{{Reason: ledger.FineBreach, SharePPM: 500_000, RepeatPPM: 1_000_000, RemedyMs: c.remedyMs}}}})
		s.must(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 400 * joule, UnbondMs: 21 * day}})
		for range 4 {
			s.now += 1000
			s.must(&ledger.Tick{})
			offence := ledger.FineCase{Lease: s.leases[0], Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: s.l.EntryCount()}}}
			id := ledger.FineID(s.must(&ledger.ProposeFine{FineCase: offence, Operator: "ann", Why: "w"}).ID)
			s.must(&ledger.ApproveFine{Fine: id, Operator: "bob"})
		}
		s.playWords(c.undone[len(c.undone)/2:])
		s.wait(8)
		var taken, remedy ledger.NJ
		for id := range s.l.FineCount() {
			f, _ := s.l.Fine(id + 1)
			taken += f.Plan.Taken()
			remedy += f.Plan.Remedy
		}
		if taken != 200*joule || remedy != c.remedy {
			t.Errorf("%s: the fines took %d nJ with a remedy of %d, want 200 JOULE and %d", name, taken, remedy, c.remedy)
		}
	}
}

// Release 0.7 let that happen, and its journals must replay.
func TestF4_ACancelledPayoutEscapesAFineBeforeTheRevision(t *testing.T) {
	s := newTraderAt(t, ledger.RevisionClaims)
	s.must(&ledger.SetDollarPayouts{On: false})
	s.playWords(strings.Fields("L1000 j490 f400 N490"))
	if got := s.outcome(); got.payableJoule != 490*joule {
		t.Errorf("got %v, want 490 JOULE", got)
	}
}

func TestM20_OnlyAnOverdrawnClaimWaits(t *testing.T) {
	for name, script := range map[string]string{
		"reports":                    "L1000 S49 L1000 R2 L1000 R1 L1000 R3 L1000 L1000",
		"a fine that the claim pays": "L1000 e400",
		"a final fine":               "L1000 f900 L1000",
		"a payout after that fine":   "L1000 f900 L1000 j20",
		"a fine of nothing":          "L1000 f900 e0 L1000",
	} {
		s := stakedTrader(t, ledger.RevisionLast, tradersStake)
		s.playWords(strings.Fields(script))
		if refused := s.playWords([]string{"S1", "J10"}); len(refused) > 0 {
			t.Errorf("%s: payouts %v were refused: %s", name, refused, s.l.PayoutsWait(s.now, 1))
		}
	}
}

func TestM20_AWaitSaysWhenToTryAgain(t *testing.T) {
	for script, want := range map[string]string{
		"L1000 e900 L1000":      "try again once fine 1 is voided, or final in 168 h",
		"L1000 j400 f900 L1000": "try again once withdrawal 1 is paid or cancelled",
	} {
		s := stakedTrader(t, ledger.RevisionLast, tradersStake)
		s.playWords(strings.Fields(script))
		for _, cmd := range []ledger.Command{dollarRequest(usd), earningsRequest(joule), s.correction(s.leases[1], joule)} {
			if res := s.apply(cmd); !isWait(res) || !strings.HasSuffix(res.Msg, want) || res.Msg != s.l.PayoutsWait(s.now, 1) {
				t.Errorf("%s: %T gets %+v, want %q", script, cmd, res, want)
			}
		}
		if got := s.payable(); got != (wealth{}) {
			t.Errorf("%s: %+v is payable", script, got)
		}
	}
}

func TestM20_AWaitStopsNoPayoutThatHasBegun(t *testing.T) {
	s := stakedTrader(t, ledger.RevisionLast, tradersStake)
	s.playWords(strings.Fields("L1000 s20 e900 L1000"))
	s.must(&ledger.StartPayout{Withdrawal: 1, Currency: ledger.USD, Amount: 20 * usd, To: "bank", Operator: "till"})
	s.must(&ledger.ConfirmWithdrawal{Withdrawal: 1, Ref: "out"})
	if refused := s.playWords([]string{"P10", "Q1", "S1"}); !slices.Equal(refused, []int{2}) {
		t.Errorf("payouts %v were refused, want only the one that isn't recorded", refused)
	}
}

func TestM20_AnAutomaticPayoutIsNotDueWhileItWaits(t *testing.T) {
	s := stakedTrader(t, ledger.RevisionLast, tradersStake)
	s.must(&ledger.SetPayoutAddress{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.JOULE, To: "wallet", AutoFrom: joule})
	s.playWords(strings.Fields("L1000 e900 L1000"))
	if due := s.l.DuePayouts(); len(due) > 0 {
		t.Fatalf("%+v is due", due)
	}
	s.wait(8)
	due := s.l.DuePayouts()
	if len(due) != 1 {
		t.Fatalf("%+v is due once the fine is final, want one payout", due)
	}
	id := s.must(&ledger.RequestDuePayout{Account: due[0].Account}).ID
	if w, _ := s.l.Withdrawal(ledger.WithdrawalID(id)); w.Amount != 490*joule {
		t.Errorf("the payout is %d nJ, want the second lease's 490 JOULE", w.Amount)
	}
}

// A fine or a payout is open when the revision begins.
func TestM20_WhatIsOpenAtTheRevisionLeavesNoTrace(t *testing.T) {
	for script, other := range map[string]string{
		"L1000 S49 e490 ^0 L1000 C1 V490 C1": "L1000 S49 ^0 L1000 C1",
		"L1000 e400 ^0 f900 L1000 V400":      "L1000 ^0 f900 L1000",
		"L1000 j400 ^0 e900 L1000 N400":      "L1000 ^0 e900 L1000",
		"L1000 e900 L1000 ^0 e20 V20":        "L1000 e900 L1000 ^0",
	} {
		var got [2]outcome
		for i, words := range []string{script, other} {
			s := stakedTrader(t, ledger.RevisionClaims, tradersStake)
			s.playWords(strings.Fields(words))
			got[i] = s.outcome()
		}
		if !got[0].isWithin(got[1], 0) {
			t.Errorf("%s: got %v, want %v", script, got[0], got[1])
		}
	}
}

// A fine from before the revision isn't taken again, so the balance gets what the stake has paid.
func TestM20_AFineFromBeforeTheRevisionKeepsItsSources(t *testing.T) {
	s := stakedTrader(t, ledger.RevisionClaims, tradersStake)
	s.playWords(strings.Fields("L1000 s49 f400 ^0 L400 C1 N49 C1"))
	want := outcome{payableUSD: 9 * usd, payableJoule: (825 + 400) * joule, stake: (tradersStake - 400) * joule}
	if got := s.outcome(); s.waits != 1 || !got.isWithin(want, 0) {
		t.Errorf("got %v after %d waits, want %v after one", got, s.waits, want)
	}
}

// Release 0.7 decided so, and its journals must replay.
func TestM20_NothingWaitsOrIsTakenAgainBeforeTheRevision(t *testing.T) {
	sales := strings.Repeat(" L125 S20 L1000 S20", 70)
	for script, want := range map[string]string{
		"L1000 S49 e490 L1000 C1 V490": "0.00 USD, 0.00 JOULE and a stake of 100000.00",
		"L1000 e400 f900 V400":         "0.00 USD, 400.00 JOULE and a stake of 99190.00",
		"L1000 e400" + sales + " V400": "4109.00 USD, 183861.85 JOULE and a stake of 100000.00",
	} {
		s := stakedTrader(t, ledger.RevisionClaims, tradersStake)
		refused := s.playWords(strings.Fields(script))
		if got := s.outcome().String(); len(refused) > 0 || got != want {
			t.Errorf("%.30s: words %v were refused, and the supplier has %s, want %s", script, refused, got, want)
		}
	}
}

// The ledger fixes the prices of some payouts, so a correction that comes last doesn't reprice them.
func TestM20_MergedPayoutsStayWithinTheBound(t *testing.T) {
	const periods = 140
	for payout, most := range map[string]int64{"J400": 400 * joule, "S20": jouleAt(lowRate, 22)} {
		later := strings.Repeat(" "+payout+" L1000", periods)
		var got [2]outcome
		for i, script := range []string{"L1000 L125 C2" + later, "L1000 L125" + later + " C2"} {
			s := stakedTrader(t, ledger.RevisionLast, tradersStake)
			if refused := s.playWords(strings.Fields(script)); len(refused) > 0 {
				t.Fatalf("%s: words %v were refused", payout, refused)
			}
			got[i] = s.outcome()
		}
		if got[0].isWithin(got[1], 0) || !got[0].isWithin(got[1], (periods+1-128)*most) {
			t.Errorf("%s: got %v, and %v if the correction comes last", payout, got[0], got[1])
		}
	}
}

// withoutUndone leaves out the refused words, and each fine or payout that was voided or cancelled.
func withoutUndone(words []string, refused []int) (rest []string) {
	for i, word := range words {
		number := word[1:]
		isVoided := strings.ContainsAny(word, "eREV") && slices.Contains(words, "V"+number)
		isCancelled := strings.ContainsAny(word, "jsN") && slices.Contains(words, "N"+number)
		if !slices.Contains(refused, i) && !isVoided && !isCancelled {
			rest = append(rest, word)
		}
	}
	return rest
}

// settledOutcome first has more earnings and a void move the JOULE that a repricing has left due.
func (s *trader) settledOutcome() outcome {
	s.wait(8)
	s.playAll("L125 L125 e1 V1")
	return s.outcome()
}

// traceBound returns the JOULE by which rule M20 lets an undone event change an outcome.
func (s *trader) traceBound(words []string) (nj int64) {
	for id := range s.l.FineCount() {
		if f, _ := s.l.Fine(id + 1); f.State == ledger.FineFinal {
			nj += int64(f.Plan.Amount)
		}
	}
	for _, e := range parseTrade(strings.Join(words, " ")) {
		if e.kind == 'G' {
			nj += e.amount
		}
	}
	return nj
}

// Most of these scripts overdraw the claim. The seeds are fixed, because the test counts the inexact ones.
func TestM20_RandomUndoneEventsLeaveNoTrace(t *testing.T) {
	scripts := rapid.Custom(func(t *rapid.T) []string { return drawScript(t, "LLLXeeffEFCCSsJjG..") })
	seeds, inexact := longtest.Size(400, 20_000), 0
	for seed := range seeds {
		words, stake := scripts.Example(seed), []int64{tradersStake, 0, 300}[seed%3]
		s, other := stakedTrader(t, ledger.RevisionLast, stake), stakedTrader(t, ledger.RevisionLast, stake)
		rest := withoutUndone(words, s.playWords(words))
		refused := other.playWords(rest)
		got, want := s.settledOutcome(), other.settledOutcome()
		if got.isWithin(want, 0) && len(refused) == 0 {
			continue
		}
		inexact++
		t.Logf("seed %d, stake %d: %v gives %v, but %v gives %v, and refuses words %v", seed, stake, words, got, rest, want, refused)
		if len(refused) == 0 && !got.isWithin(want, s.traceBound(rest)) {
			t.Errorf("seed %d exceeds the bound of rule M20", seed)
		}
	}
	t.Logf("%d of %d scripts leave a trace", inexact, seeds)
	if inexact > seeds/1000 {
		t.Error("want at most one in 1,000")
	}
}

// drawScript returns events in which every request is paid or cancelled, and some fines are voided.
func drawScript(t *rapid.T, kinds string) []string {
	rates := rapid.SampledFrom([]int{125, 400, 500, 1000})
	words := []string{fmt.Sprint("L", rates.Draw(t, "rate"))}
	leases, reported := 1, map[int]bool{}
	var ends []string
	for i, kind := range rapid.SliceOfN(rapid.SampledFrom([]rune(kinds)), 3, 14).Draw(t, "kinds") {
		number := rapid.SampledFrom([]int{20, 200, 400, 900, 4000}).Draw(t, "JOULE") + i // each story has its own number
		switch kind {
		case 'L':
			leases++
			number = rates.Draw(t, "rate")
		case 'X':
			number = rates.Draw(t, "rate")
		case 'S', 's':
			number = rapid.SampledFrom([]int{20, 35}).Draw(t, "USD") + i
		case 'C', 'E', 'F':
			number = rapid.IntRange(1, leases).Draw(t, "lease")
		case '.': // something ends
			if len(ends) > 0 {
				at := rapid.IntRange(0, len(ends)-1).Draw(t, "end")
				words = append(words, ends[at])
				ends = slices.Delete(ends, at, at+1)
			}
			continue
		}
		if kind == 'E' || kind == 'F' {
			if reported[number] {
				continue
			}
			reported[number] = true
			words = append(words, fmt.Sprint("R", number))
		}
		words = append(words, fmt.Sprintf("%c%d", kind, number))
		isUndone := rapid.IntRange(0, 3).Draw(t, "fate") < 3
		switch {
		case isUndone && (kind == 'e' || kind == 'E'):
			ends = append(ends, fmt.Sprint("V", number))
		case isUndone && (kind == 'j' || kind == 's'):
			ends = append(ends, fmt.Sprint("N", number))
		case kind == 'j' || kind == 's':
			ends = append(ends, fmt.Sprint("Y", number))
		}
	}
	return append(words, ends...)
}
