package server

import (
	"context"
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/order"
)

const (
	// farRatePPM is from which difference to the rate in force a new rate looks like a slip.
	farRatePPM = 250_000
	// shortfallsShown is how many suppliers a warning names.
	shortfallsShown = 20
)

// effectOf carries a command out on a fork of the ledger, and returns what it did.
func effectOf(scratch *ledger.Ledger, now ledger.Time, cmd ledger.Command) *joulev1.Effect {
	out := &joulev1.Effect{Notes: notesOn(scratch, cmd), Warnings: slipsOf(scratch, cmd)}
	res, entries := scratch.Rehearse(now, cmd)
	out.Refusal = res.Msg
	changes := map[ledger.AccountID]*joulev1.BalanceChange{}
	undo := func(id ledger.AccountID, amount int64) {
		if changes[id] == nil {
			a, _ := scratch.Account(id)
			changes[id] = &joulev1.BalanceChange{Account: a.Name, Currency: joulev1.Currency(a.Currency), Before: a.Balance, After: a.Balance}
			out.Balances = append(out.Balances, changes[id])
		}
		changes[id].Before -= amount
	}
	for _, e := range entries {
		if e.Kind == ledger.EntryTransfer {
			undo(e.Transfer.Debit, -e.Transfer.Amount)
			undo(e.Transfer.Credit, e.Transfer.Amount)
		}
	}
	return out
}

// notesOn returns what an approver needs beside the command: the rule that it replaces, or the
// withdrawals and rates that it names by number.
func notesOn(l *ledger.Ledger, cmd ledger.Command) (notes []string) {
	var withdrawals []ledger.WithdrawalID
	switch c := ledger.Unwrap(cmd).(type) {
	case *ledger.ConfirmWithdrawal:
		withdrawals = append(withdrawals, c.Withdrawal)
	case *ledger.FailWithdrawal:
		withdrawals = append(withdrawals, c.Withdrawal)
	case *ledger.ConfirmBatch:
		withdrawals = c.Withdrawals
	case *ledger.RestrictPayouts:
		if value := l.ReleasedValue(c); value > 0 {
			notes = append(notes, "up to "+order.Amount(int64(value), ledger.USD)+" become payable")
		}
	case *ledger.OverrideRate:
		if rate, ok := l.RateByID(c.Rate); ok {
			notes = append(notes, fmt.Sprintf("rate %d is %s per JOULE", c.Rate, order.Amount(int64(rate.NUSDPerJoule), ledger.USD)))
		}
	}
	for _, id := range withdrawals {
		if w, ok := l.Withdrawal(id); ok {
			notes = append(notes, fmt.Sprintf("withdrawal %d is %s of %s to %q", id, order.Amount(w.Amount, w.Currency), names{l}.account(w.Account), w.To))
		}
	}
	policy, controls := l.Policy(), l.Controls()
	inForce := []ledger.Command{&ledger.SetPolicy{FeePPM: policy.FeePPM, SliceMs: policy.SliceMs}, &ledger.SetRateGuard{RateGuard: policy.Guard},
		&ledger.SetStakePolicy{StakePolicy: policy.Stake}, &ledger.SetFineSchedule{FineSchedule: policy.Fines},
		&ledger.SetApprovals{ApprovalPolicy: controls.Approvals}, &ledger.SetBounds{Bounds: controls.Bounds}, &ledger.SetEarnedStake{EarnedStake: l.EarnedStake()},
		&ledger.SetDollarPayouts{On: l.DollarPayouts()}}
	if rate, ok := l.Rate(); ok {
		inForce = append(inForce, &ledger.SetRate{NUSDPerJoule: rate.NUSDPerJoule})
	}
	for _, rule := range inForce {
		if _, values := order.Setting(rule); rule.Kind() == cmd.Kind() {
			notes = append(notes, "in force: "+values)
		}
	}
	return notes
}

// slipsOf returns warnings about a rate or a stake policy that looks mistyped.
func slipsOf(l *ledger.Ledger, cmd ledger.Command) (warnings []string) {
	inForce, _ := l.Rate()
	if c, ok := cmd.(*ledger.SetRate); ok && ledger.RatesApart(inForce.NUSDPerJoule, c.NUSDPerJoule, farRatePPM) {
		perUSD := func(rate ledger.NUSD) string { return order.Amount(1e18/int64(rate), ledger.JOULE) }
		warnings = append(warnings, fmt.Sprintf("the rate in force is %s per JOULE: for 1 USD of work, suppliers would get %s in place of %s",
			order.Amount(int64(inForce.NUSDPerJoule), ledger.USD), perUSD(c.NUSDPerJoule), perUSD(inForce.NUSDPerJoule)))
	}
	short := l.StakeShortfalls(cmd)
	for _, s := range short[:min(len(short), shortfallsShown)] {
		warnings = append(warnings, fmt.Sprintf("supplier %s would get no more leases: it has %s at stake and would need %s",
			names{l}.supplier(s.Supplier), order.Amount(int64(s.Bonded), ledger.JOULE), order.Amount(int64(s.Required), ledger.JOULE)))
	}
	if more := len(short) - shortfallsShown; more > 0 {
		warnings = append(warnings, fmt.Sprintf("and so would %d more suppliers", more))
	}
	return warnings
}

// CheckSlips implements SettlementServiceHandler.
func (s *Server) CheckSlips(ctx context.Context, r *joulev1.CheckSlipsRequest) (*joulev1.CheckSlipsResponse, error) {
	return show(ctx, s, func(n names) *joulev1.CheckSlipsResponse {
		warnings := slipsOf(n.l, &ledger.SetRate{NUSDPerJoule: ledger.NUSD(r.NusdPerJoule)})
		if p := r.Stake; p != nil {
			warnings = append(warnings, slipsOf(n.l, &ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: ledger.NJ(p.BasePerHostNj), FactorPPM: p.FactorPpm}})...)
		}
		return &joulev1.CheckSlipsResponse{Warnings: warnings}
	})
}
