package ledger_test

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/ledger"
)

// parseTrade reads the kinds of claimEvent, each with a number: an exchange rate in 0.0001 USD for L and X, a lease
// from 1 on for C, H, U, R, E and F, and otherwise an amount. Events with the same number are one story.
func parseTrade(script string) (events []claimEvent) {
	var earned []int64
	for word := range strings.FieldsSeq(script) {
		n, _ := strconv.Atoi(word[1:])
		e := claimEvent{kind: rune(word[0]), story: n, lease: n - 1, amount: int64(n) * joule}
		switch e.kind {
		case 'X':
			e.rate = ledger.NUSD(n) * 100_000
		case 'L':
			e.rate = ledger.NUSD(n) * 100_000
			e.lease = len(earned)
			earned = append(earned, jouleAt(e.rate, 49))
		case 'G':
			e.lease = 0
		case 'C':
			e.amount = earned[e.lease]
		}
		events = append(events, e)
	}
	return events
}

func TestM20_TheseOrdersGiveTheSame(t *testing.T) {
	const (
		high  = "L1000 L1000 L1000 "
		low   = "L125 L125 L125 "
		two   = "L1000 L125 "
		three = "L1000 L125 L500 "
	)
	// From RevisionUndo on, one of the two orders is impossible.
	waiting := []string{"a sale that moves to a later period", "a payout beside a stake in escrow", "the same, corrected first"}
	for name, c := range map[string]struct {
		start, one, other string
		cents             int64 // of the claim in the end
	}{
		"a small payout after a cheap fine":   {high + "X125 ", "f1460 X125 X125 J10", "J10 f1460", 12775},
		"a payout and earnings in escrow":     {high, "e490 J980 L125", "f490 J980 X1000 X1000 L125", 4900},
		"a sale and earnings in escrow":       {low, "e3920 S98 L1000", "f3920 S98 X125 X125 L1000", 4900},
		"a correction after a void":           {"L1000 L1000 L125 J2450 X1000 ", "e490 V490 C1", "C1", 4355},
		"a fine behind a voided fine":         {low + "X1000 ", "e1471 e1470 V1471", "e1470", 0},
		"a fine during an open sale":          {high, "s147 f490 N147", "f490", 9800},
		"a fine that the stake has paid":      {high, "s147 f490 X1000 X1000 N147 J490", "f490 J490", 4900},
		"a payout beside a fined stake":       {low + "X1000 ", "j800 e12000 Y800 V12000", "J800", 13700},
		"a sale that moves to a later period": {"L125 S45 L400 ", "C1 L125", "s4 C1 L125 N4", 5300},
		"a rejected report":                   {two, "R2 J400 V2", "J400 R2 V2", 8911},
		"a hold between payouts":              {two, "J200 H2 S20 C2", "H2 J200 S20 C2", 900},
		"a payout beside a released hold":     {two, "H2 J400 U2", "J400 H2 U2", 8911},
		"a sale beside a released hold":       {two, "H1 S40 U1", "S40 H1 U1", 5800},
		"a report's fine":                     {two, "R2 F2 J400", "J400 R2 F2", 800},
		"a fine during another's escrow":      {three + "J500 S20 ", "R1 E1 R2 F2 V1", "R2 F2", 4355},
		"a fine and a correction":             {three + "J500 S20 ", "R1 F1 C2", "C2 R1 F1", 300},
		"a correction during an escrow":       {three, "R1 E1 J500 S20 C2", "J500 S20 R1 E1 C2", 300},
		"the least fine is 1 USD":             {two, "R1 F1", "C1 f80", 4800},
		"a correction after more earnings":    {two, "J400 L125 C2", "C2 J400 L125", 5800},
		"JOULE in the supplier's favour":      {two, "G500 J400", "J400 G500", 9800},
		"less of it than was paid out":        {two, "G310 J400 S10", "J400 S10 G310", 8600},
		"the same over two periods":           {two, "G500 J400 L500 J100 S10", "J400 L500 J100 S10 G500", 13700},
		"a sale that it makes cheaper":        {"L1000 ", "G400 J400 L125 S10", "J400 L125 S10 G400", 8800},
		"a payout beside a stake in escrow":   {"L1000 S1 L125 j80 X500 R2 ", "f400 S1 X400 f200 Y80 X500 F2", "F2 f400 X400 f200 S1 Y80", 1275},
		"a payout that is paid late":          {"L1000 ", "j400 L125 Y400", "J400 L125", 5800},
		"a sale before it is paid":            {"L1000 ", "j400 L125 S50 Y400", "J400 L125 S50", 800},
		"a sale before it is cancelled":       {"L1000 ", "j400 L125 S50 N400", "L125 S50", 4800},
		"payouts that are paid in reverse":    {"L1000 ", "j400 L125 j2005 L500 Y2005 Y400", "J400 L125 J2005 L500", 7800},
		"a fine before it is paid":            {high, "j1470 e490 L1000 Y1470", "J1470 e490 L1000", 4900},
		"a sale that passes a cancellation":   {"L500 S20 L125 ", "j300 L1000 N300 C1", "L1000 C1", 7800},
		"the same, corrected first":           {"L500 S20 L125 ", "j300 L1000 C1 N300", "L1000 C1", 7800},
		"the same, for a cancelled sale":      {"L500 S20 L125 ", "s3 L1000 N3 C1", "L1000 C1", 7800},
		"a recorded payout":                   {two, "P400 C2", "C2 P400", 900},
		"a cheap fine after a correction":     {"L1000 X125 ", "C1 f3920", "R1 F1 f3840", 0},
	} {
		t.Run(name, func(t *testing.T) {
			for _, revision := range []ledger.Revision{ledger.RevisionClaims, ledger.RevisionUndo} {
				one, other := tradeAt(t, revision, parseTrade(c.start+c.one)), tradeAt(t, revision, parseTrade(c.start+c.other))
				if revision == ledger.RevisionUndo && slices.Contains(waiting, name) {
					if one.waits+other.waits != 1 {
						t.Errorf("%d and %d events had to wait, want one in all", one.waits, other.waits)
					}
					continue
				}
				if len(one.refusals) > 0 || len(other.refusals) > 0 {
					t.Fatalf("revision %d: these stories were refused: %v and %v", revision, one.refusals, other.refusals)
				}
				got, want := one.wealth(), other.wealth()
				want.treasuryJoule = got.treasuryJoule // a report's fine goes to the customer
				if !got.isNear(want) || (got.claimUSD+100)/cent != c.cents {
					t.Errorf("revision %d: got %+v and %+v, want a claim of %d cents in both", revision, got, want, c.cents)
				}
			}
		})
	}
}

func TestM20_AHoldCountsEarlierPayoutsInJoule(t *testing.T) {
	for script, cents := range map[string]int64{"J400 H2": 900, "j400 H2": 900, "J400 L125 H2": 5800} {
		trade(t, parseTrade("L1000 L125 "+script)).wantCents(cents)
	}
	s := trade(t, parseTrade("L1000 L125 J400 s40 H2"))
	s.refused(&ledger.ClaimWithdrawal{Withdrawal: 2, Operator: "till"}, ledger.CodeInsufficient)
}

func TestM20_JouleWhoseDollarsAFineTookLeavesTheClaim(t *testing.T) {
	s := trade(t, parseTrade("L125 L125 L125 X1000 f1460 S1 L1000 S49"))
	s.wantClaim(ledger.DollarClaim{}, (11760-1460-88)*joule)
}

// The supplier has no stake, so the fine finds too little JOULE while the withdrawal is open.
func TestM20_AnOpenWithdrawalShieldsNothingFromAFine(t *testing.T) {
	for script, same := range map[string]string{
		"s147 e490 N147":                          "e490",
		"s120 e490 N120":                          "e490",
		"s147 f490 X1000 X1000 X1000 N147":        "e490",
		"X125 s147 e490 N147":                     "X125 e490",
		"j1470 e490 N1470":                        "e490",
		"j1470 f490 X1000 X1000 X1000 N1470":      "e490",
		"s147 e490 N147 V490":                     "",
		"j1470 e490 L1000 Y1470":                  "J1470 e490 L1000",
		"s147 e490 Y147 L125":                     "S147 L125",
		"j1470 f490 X1000 X1000 X1000 Y1470 L125": "J1470 L125",
	} {
		for _, revision := range []ledger.Revision{ledger.RevisionClaims, ledger.RevisionLast} {
			var got [2]wealth
			for i, events := range []string{script, same} {
				s := newTraderAt(t, revision)
				s.playAll("L1000 L1000 L1000 " + events)
				s.l = throughSnapshot(t, s.l)
				s.wait(8)
				got[i] = s.payable()
			}
			if !got[0].isNear(got[1]) {
				t.Errorf("revision %d: %s leaves %+v payable, but %q leaves %+v", revision, script, got[0], same, got[1])
			}
		}
	}
}

func TestM20_AForgottenLeaseRepricesNoEarlierPayout(t *testing.T) {
	const before = "L1000 L500 L125 J400 S10 L125 J100 L500"
	s := trade(t, parseTrade(before))
	le := s.lease(s.leases[3])
	for range 3 {
		s.wait(40)
		s.must(&ledger.Forget{})
	}
	s.must(&ledger.RecallLease{Lease: le.ID, Customer: le.Customer, Host: le.Host, Charged: 50 * usd, Paid: 3920 * joule, Fee: 80 * joule})
	s.must(s.correction(le.ID, 3920*joule))
	if got, want := s.wealth(), trade(t, parseTrade(before+" C4")).wealth(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestM20_ALeaseThatSpansAPayoutIsCorrectedInBothPeriods(t *testing.T) {
	s := unheldSeller(t, highRate, highRate, highRate)
	s.sell(147 * usd)
	s.deposit("more", 200, 0)
	s.spend("dc-1", 50)
	s.must(&ledger.SetRate{NUSDPerJoule: lowRate})
	long := s.open("long")
	for _, minutes := range []uint64{50, 100} {
		s.now += 50 * 60_000
		s.must(&ledger.UsageBatch{Host: 1, Records: []ledger.Record{s.record(long, ledger.Totals{WallMs: minutes * 60_000}, minutes == 100)}})
		s.sell(10 * usd)
	}
	s.must(s.correction(long, 2*3920*joule))
	s.wantInTheEnd(196*usd, 0)
}

func TestM20_ATreasuryWithoutJouleReturnsItAfterTheCorrection(t *testing.T) {
	s := trade(t, parseTrade("L1000 L125 S10"))
	s.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: s.balance("treasury", ledger.JOULE), Ref: "all"})
	s.must(s.correction(s.leases[1], 3920*joule))
	s.wantClaim(ledger.DollarClaim{Amount: 390 * joule, Dollars: 39 * usd}, 0)
}

func TestM20_AForkLeavesThePeriodsAlone(t *testing.T) {
	s := trade(t, parseTrade("L1000 L125 S10"))
	before := snapshotBytes(t, s.l)
	res := s.l.Fork().Apply(s.now, &ledger.Envelope{Key: "try", Command: s.correction(s.leases[1], 3920*joule)})
	if res.Code != ledger.CodeOK || !bytes.Equal(before, snapshotBytes(t, s.l)) {
		t.Errorf("got %v, or the ledger has changed", res.Code)
	}
}

func TestM20_AnOpenSaleOutlastsTheRevision(t *testing.T) {
	s := newSeller(t, ledger.RevisionDollars, highRate, highRate, highRate)
	id := s.request(49 * usd)
	s.earn(lowRate, 0)
	s.must(ledger.RevisionClaims.Command())
	s.wantClaim(ledger.DollarClaim{Amount: 4900 * joule, Dollars: 147 * usd}, 0)
	s.must(&ledger.CancelWithdrawal{Withdrawal: id})
	s.wantInTheEnd(196*usd, 0)
}

// A restore refuses more than 128 periods. The first period has an open sale and a fine in escrow when it is dropped.
func TestM17_OldPeriodsAreDropped(t *testing.T) {
	s := trade(t, parseTrade("L1000 s20 e100 "+strings.Repeat("L125 S45 L1000 S45 ", 66)+"N20 V100 C1"))
	s.wantInTheEnd(132*4*usd, 0)
}

func TestM20_TheRevisionKeepsTheValueOfAFineInEscrow(t *testing.T) {
	for _, script := range []string{"e400 J4010", "e400", "e400 S20 e100", "R2 E2 J100", "J4000 e1000"} {
		var got [2]wealth
		for i, revision := range []string{"", " ^"} {
			s := newTraderAt(t, ledger.RevisionDollars)
			s.stakeBought(tradersStake)
			s.playAll("L1000 L125 " + script + revision)
			s.wait(8)
			got[i] = s.wealth()
		}
		if !got[0].isNear(got[1]) {
			t.Errorf("%s: got %+v without the revision, and %+v with it", script, got[0], got[1])
		}
	}
}

func TestM20_TinyPayoutsDoNotFixAnEarlierPrice(t *testing.T) {
	testkit.Slow(t)
	for _, tiny := range []string{"L500 J1 ", "L500 s1 L500 N1 ", "L500 s1 "} {
		later := strings.Repeat(tiny, 140)
		var got [2]wealth
		for i, script := range []string{"C2 J400 " + later, "J400 " + later + "C2"} {
			s := newTrader(t)
			s.stakeBought(tradersStake)
			s.playAll("L1000 L125 " + script)
			s.l = throughSnapshot(t, s.l)
			got[i] = s.wealth()
		}
		if off := got[0].claimUSD - got[1].claimUSD; max(off, -off) > 25*cent { // 13 payouts of 5 cents keep their price
			t.Errorf("%s: got %+v and %+v", tiny, got[0], got[1])
		}
	}
}

func TestM20_MergedPeriodsKeepTheClaim(t *testing.T) {
	s := newTrader(t)
	var nj, nusd float64
	for i := range 160 {
		rate := []ledger.NUSD{lowRate, highRate, highRate}[i%3]
		paid, sold := int64(1+i%7*30)*joule, int64(1+i%5*6)*usd
		s.play(claimEvent{kind: 'L', lease: i, rate: rate})
		s.play(claimEvent{kind: 'J', amount: paid})
		s.play(claimEvent{kind: 'S', amount: sold})
		nj += float64(jouleAt(rate, 49))
		nusd += 49 * usd
		left := 1 - float64(paid)/nj - float64(sold)/nusd
		nj *= left
		nusd *= left
	}
	s.wantClaim(ledger.DollarClaim{Amount: ledger.NJ(nj), Dollars: ledger.NUSD(nusd)}, 0)
}
