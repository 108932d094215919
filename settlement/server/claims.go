package server

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// ClaimWithdrawal implements SettlementServiceHandler.
func (s *Server) ClaimWithdrawal(ctx context.Context, r *joulev1.ClaimWithdrawalRequest) (*joulev1.Withdrawal, error) {
	return s.changeWithdrawal(ctx, r.Key, &ledger.ClaimWithdrawal{Withdrawal: ledger.WithdrawalID(r.WithdrawalId), Operator: operator(ctx)})
}

// CancelWithdrawal implements SettlementServiceHandler.
func (s *Server) CancelWithdrawal(ctx context.Context, r *joulev1.CancelWithdrawalRequest) (*joulev1.Withdrawal, error) {
	return s.changeWithdrawal(ctx, r.Key, &ledger.CancelWithdrawal{Withdrawal: ledger.WithdrawalID(r.WithdrawalId)})
}

func (s *Server) changeWithdrawal(ctx context.Context, key string, cmd ledger.Command) (*joulev1.Withdrawal, error) {
	res, err := s.submit(ctx, key, cmd)
	if err != nil {
		return nil, err
	}
	return show(ctx, s, func(n names) *joulev1.Withdrawal { return n.withdrawal(ledger.WithdrawalID(res.ID)) })
}

// ownWithdrawal restricts a cancellation to the caller's withdrawals.
func ownWithdrawal(party ledger.Party) scope {
	return func(ctx context.Context, s *Server, req any, subject string) error {
		id := req.(*joulev1.CancelWithdrawalRequest).WithdrawalId
		return s.node.Read(ctx, func(l *ledger.Ledger) error {
			w, _ := l.Withdrawal(ledger.WithdrawalID(id))
			if p, name := l.Owner(w.Account); p != party || name != subject {
				return notFound("withdrawal %d", id)
			}
			return nil
		})
	}
}
