package server

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// WriteOffDebt implements SettlementServiceHandler.
func (s *Server) WriteOffDebt(ctx context.Context, r *joulev1.WriteOffDebtRequest) (*joulev1.WriteOffDebtResponse, error) {
	res, err := s.submit(ctx, r.Key, &ledger.WriteOff{Customer: r.Customer, Amount: ledger.NUSD(r.AmountNusd), Operator: operator(ctx), Why: r.Why})
	if err != nil {
		return nil, err
	}
	return show(ctx, s, func(n names) *joulev1.WriteOffDebtResponse {
		return &joulev1.WriteOffDebtResponse{WrittenOffNusd: int64(res.ID), DebtNusd: n.debt(r.Customer)}
	})
}

// debt is what a customer owes, in nUSD.
func (n names) debt(customer string) int64 {
	owed, _ := n.l.AccountByName("owed/"+customer, ledger.USD) // there is none before the first debt
	return -owed.Balance
}
