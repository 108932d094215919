package overview

import (
	"context"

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
	out := &joulev1.SupplierFunds{}
	if err := o.src.Node.Read(ctx, func(l *ledger.Ledger) error {
		s, _ = l.Supplier(name)
		if s.ID == 0 {
			return missing("supplier", name)
		}
		stake, _ := l.Stake(s.ID)
		account, _ := l.AccountByName("supplier/"+name, ledger.JOULE)
		out.PayableNj, out.BondedNj, out.UnbondingNj = account.Balance, int64(stake.Bonded), int64(stake.Unbonding)
		for _, id := range q.withdrawals {
			if w, _ := l.Withdrawal(id); w.Account == account.ID && w.State == ledger.WithdrawalOpen {
				out.RequestedNj += w.Amount
			}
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
