package ledger_test

import (
	"strings"
	"testing"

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
	const ms = 50 * 60_000
	for i, rate := range []ledger.NUSD{lowRate, highRate} {
		s.now += ms
		s.must(&ledger.SetRate{NUSDPerJoule: rate})
		s.must(&ledger.UsageBatch{Host: 1, Records: []ledger.Record{s.record(lease, ledger.Totals{WallMs: uint64(i+1) * ms}, i == 1)}})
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
	s.playAll("L1000 S10 L1000 S88 R1 F1 L1000")
	if res := s.apply(earningsRequest(s.joules())); !strings.Contains(res.Msg, "the rest is due for sales") {
		t.Errorf("got %+v", res)
	}
}
