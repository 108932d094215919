package server

import (
	"context"
	"sort"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/wire"
)

// SetApprovals implements SettlementServiceHandler.
func (s *Server) SetApprovals(ctx context.Context, r *joulev1.SetApprovalsRequest) (*joulev1.SetApprovalsResponse, error) {
	quorum := r.Policy.GetOperators()
	if quorum < 1 || quorum > ledger.QuorumMax {
		return nil, invalid("policy.operators: want 1 to %d, got %d", ledger.QuorumMax, quorum)
	}
	if err := s.checkOperators(ctx, int(quorum)); err != nil {
		return nil, err
	}
	_, err := s.submit(ctx, r.Key, &ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: uint8(quorum), Above: ledger.NUSD(r.Policy.AboveNusd), Signed: r.Policy.Signed}})
	return &joulev1.SetApprovalsResponse{}, err
}

// checkOperators refuses a quorum that nobody could reach. The ledger can't check that, since
// it doesn't know the tokens_file.
func (s *Server) checkOperators(ctx context.Context, quorum int) error {
	outside, now := s.outsideLedger(), s.node.Now()
	return s.node.Read(ctx, func(l *ledger.Ledger) error {
		operators := 0
		for _, id := range outside {
			if _, inLedger := l.Person(id.Name); id.Role == access.Operator && !inLedger {
				operators++
			}
		}
		for i := range l.PersonCount() {
			if p, _ := l.PersonByNumber(i + 1); p.Role == access.Operator && p.Barred(now) == "" {
				operators++
			}
		}
		if operators < quorum {
			return refuse(joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT, "policy.operators: %d could never agree, since only %d have access", quorum, operators)
		}
		return nil
	})
}

// SetBounds implements SettlementServiceHandler.
func (s *Server) SetBounds(ctx context.Context, r *joulev1.SetBoundsRequest) (*joulev1.SetBoundsResponse, error) {
	if r.Bounds == nil {
		return nil, invalid("bounds: required")
	}
	_, err := s.submit(ctx, r.Key, &ledger.SetBounds{Bounds: ledger.Bounds{RatePPM: r.Bounds.RatePpm, KeepSuppliers: r.Bounds.KeepSuppliers}})
	return &joulev1.SetBoundsResponse{}, err
}

// ApproveOrder implements SettlementServiceHandler.
func (s *Server) ApproveOrder(ctx context.Context, r *joulev1.ApproveOrderRequest) (*joulev1.OrderResponse, error) {
	hash, err := bytes32("command_sha256", r.CommandSha256)
	if err != nil {
		return nil, err
	}
	record, _, err := s.readOrder(ctx, r.OrderId)
	if fine, ok := record.Command.(*ledger.ProposeFine); ok && record.State == ledger.OrderWaiting {
		err = s.checkFine(ctx, &fine.FineCase, true)
	}
	if err != nil {
		return nil, err
	}
	return s.decide(ctx, r.Key, &ledger.Approve{Order: ledger.OrderID(r.OrderId), Hash: hash})
}

// RefuseOrder implements SettlementServiceHandler.
func (s *Server) RefuseOrder(ctx context.Context, r *joulev1.RefuseOrderRequest) (*joulev1.OrderResponse, error) {
	return s.decide(ctx, r.Key, &ledger.RefuseOrder{Order: ledger.OrderID(r.OrderId), Operator: operator(ctx), Why: r.Why})
}

// decide submits an approval or a refusal, and returns the order that it was about.
func (s *Server) decide(ctx context.Context, key string, cmd ledger.Command) (*joulev1.OrderResponse, error) {
	res, err := s.submit(ctx, key, cmd)
	if err != nil {
		return nil, err
	}
	_, decided, err := s.readOrder(ctx, uint32(res.ID))
	return &joulev1.OrderResponse{Order: decided}, err
}

// GetOrder implements SettlementServiceHandler.
func (s *Server) GetOrder(ctx context.Context, r *joulev1.GetOrderRequest) (*joulev1.GetOrderResponse, error) {
	record, shown, err := s.readOrder(ctx, r.OrderId)
	out := &joulev1.GetOrderResponse{Order: shown}
	if now := s.node.Now(); err == nil && record.StateAt(now) == ledger.OrderWaiting {
		err = s.node.ReadHere(func(l *ledger.Ledger) { out.Effect = effectOf(l.Fork(), now, record.Action("an.approver")) })
	}
	return out, err
}

func (s *Server) readOrder(ctx context.Context, id uint32) (record ledger.OrderRecord, shown *joulev1.Order, err error) {
	now := s.node.Now()
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		var ok bool
		if record, ok = l.Order(ledger.OrderID(id)); !ok {
			return notFound("order %d", id)
		}
		shown = apiOrder(l, now, ledger.OrderID(id))
		return nil
	})
	return record, shown, err
}

// ListOrders implements SettlementServiceHandler.
func (s *Server) ListOrders(ctx context.Context, r *joulev1.ListOrdersRequest) (*joulev1.ListOrdersResponse, error) {
	now, after := s.node.Now(), r.AfterId
	out := &joulev1.ListOrdersResponse{}
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		out.NextAfterId = max(after, uint32(l.OrderCount()))
		after = max(after, uint32(sort.Search(int(l.OrderCount()), func(i int) bool { // orders are sorted by time
			o, _ := l.Order(ledger.OrderID(i + 1))
			return int64(o.Given) >= r.SinceUnixMs
		})))
		if r.WaitingOnly {
			oldest := append(l.WaitingOrders(now), l.OrderCount()+1)[0]
			after = max(after, uint32(oldest-1))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	out.Orders, out.More, err = list(ctx, s, after, r.PageSize, func(*ledger.Ledger) (uint32, error) { return out.NextAfterId, nil },
		func(n names, id uint32) *joulev1.Order {
			if o, _ := n.l.Order(ledger.OrderID(id)); r.By != "" && o.By != r.By || r.WaitingOnly && o.StateAt(now) != ledger.OrderWaiting {
				return nil
			}
			return apiOrder(n.l, now, ledger.OrderID(id))
		})
	if out.More {
		out.NextAfterId = out.Orders[len(out.Orders)-1].Id
	}
	return out, err
}

func apiOrder(l *ledger.Ledger, now ledger.Time, id ledger.OrderID) *joulev1.Order {
	r, _ := l.Order(id)
	out := &joulev1.Order{Id: uint32(id), UnixMs: int64(r.Given), By: r.By, Role: r.Role.String(), State: r.StateAt(now).String(),
		Text: order.Describe(r.Command), Signed: r.Signed(), LapsesUnixMs: int64(r.Lapses), Command: wire.AppendCommand(nil, r.Command)}
	for _, vote := range r.Votes {
		approval, _ := l.Order(vote)
		out.ApprovedBy = append(out.ApprovedBy, approval.By)
	}
	if r.StateAt(now) == ledger.OrderWaiting {
		have, need := l.Approvers(now, id)
		out.ApprovalsMissing = uint32(max(need-len(have), 1))
	}
	return out
}
