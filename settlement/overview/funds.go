package overview

import (
	"cmp"
	"context"
	"slices"

	"github.com/joulecloud/joule/internal/amounts"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Funds returns where a supplier's money is, except what isn't converted yet.
func (o *Overview) Funds(ctx context.Context, name string) (*joulev1.SupplierFunds, error) {
	q, err := o.queues(ctx)
	if err != nil {
		return nil, err
	}
	var s ledger.Supplier
	out, now := &joulev1.SupplierFunds{}, o.now()
	if err := o.src.Node.Read(ctx, func(l *ledger.Ledger) error {
		s, _ = l.Supplier(name)
		if s.ID == 0 {
			return missing("supplier", name)
		}
		stake, _ := l.Stake(s.ID)
		account, _ := l.AccountByName("supplier/"+name, ledger.JOULE)
		out.PayableNj, out.BondedNj, out.UnbondingNj = int64(l.Payable(now, s.ID)), int64(stake.Bonded), int64(stake.Unbonding)
		out.HeldNj, out.Holds = account.Balance-out.PayableNj, earningsHolds(l, now, s.ID)
		out.PayoutsWait = l.PayoutsWait(now, s.ID)
		inUSD, _ := l.AccountByName("supplier/"+name, ledger.USD)
		var requestedNUSD int64
		for _, id := range q.withdrawals {
			switch w, _ := l.Withdrawal(id); {
			case w.State != ledger.WithdrawalOpen:
			case w.Account == account.ID:
				out.RequestedNj += w.Amount
			case w.Account == inUSD.ID:
				requestedNUSD += w.Amount
			}
		}
		if claim := l.DollarClaim(s.ID); l.DollarPayouts() || claim.Dollars > 0 || requestedNUSD > 0 {
			out.Dollars = &joulev1.DollarFunds{PayableNusd: int64(l.PayableDollars(now, s.ID)),
				ClaimNusd: int64(claim.Dollars), ClaimNj: int64(claim.Amount), RequestedNusd: requestedNUSD}
		}
		return nil
	}); err != nil {
		return nil, err
	}
	return out, o.eachOpenFine(ctx, func(f *ledger.Fine) {
		if f.Plan.Supplier == s.ID && f.State != ledger.FineProposedState {
			out.FinedNj += int64(f.Plan.Taken())
		}
	})
}

// payableWords says what a supplier can withdraw, or is "" if it has no choice of currency.
func payableWords(l *ledger.Ledger, now ledger.Time, id ledger.SupplierID) string {
	if !l.DollarPayouts() && l.DollarClaim(id).Dollars == 0 {
		return ""
	}
	inJoule, inUSD := amounts.WholeCents(l.Payable(now, id)), amounts.WholeCents(l.PayableDollars(now, id))
	return amount(inJoule, ledger.JOULE) + " can be paid out now; the earnings in that can be sold for " + dollars(inUSD) + "."
}

var holdWords = map[ledger.HoldReason]string{
	ledger.HoldCardPayment: "the customer's card payment is in its waiting period",
	ledger.HoldChargeback:  "the customer's payment was taken back; held until the customer repays it or the operator releases it",
	ledger.HoldDispute:     "the customer has disputed a payment; held until that is settled",
	ledger.HoldWrittenOff:  "the customer's payment was taken back and is lost; held until the operator decides",
	ledger.HoldReport:      "the customer has reported a lease; held until operators decide, see `joule fine list --open`",
}

// earningsHolds returns a supplier's holds, the largest first.
func earningsHolds(l *ledger.Ledger, now ledger.Time, id ledger.SupplierID) []*joulev1.EarningsHold {
	var holds []*joulev1.EarningsHold
	for _, h := range l.EarningsHolds(now, id) {
		customer, _ := l.CustomerByID(h.Customer)
		hold := &joulev1.EarningsHold{Customer: customer.Name, AmountNj: int64(h.Amount), Reason: h.Reason.String(), Why: holdWords[h.Reason]}
		if h.Until != ledger.UntilLifted {
			hold.UntilUnixMs = new(int64(h.Until))
		}
		holds = append(holds, hold)
	}
	slices.SortStableFunc(holds, func(a, b *joulev1.EarningsHold) int { return cmp.Compare(b.AmountNj, a.AmountNj) })
	return holds
}
