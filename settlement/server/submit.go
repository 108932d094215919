package server

import (
	"context"
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/wire"
)

// submit runs a command of the caller's as an order, under the caller's name (rule O1).
func (s *Server) submit(ctx context.Context, key string, cmd ledger.Command) (ledger.Result, error) {
	if err := checkPasted(cmd); err != nil {
		return ledger.Result{}, err
	}
	if err := checkDestinations(cmd); err != nil {
		return ledger.Result{}, err
	}
	if !s.node.AllTakeOrders() {
		// This server may have just started. If it sent a retry without its giver, the ledger wouldn't find its key.
		if err := s.node.Read(node.WithConsistency(ctx, node.Consistent), func(*ledger.Ledger) error { return nil }); err != nil {
			return ledger.Result{}, err
		}
	}
	if !s.node.AllTakeOrders() {
		if cmd.Kind() > ledger.KindOrder {
			return ledger.Result{}, fmt.Errorf("%w: one is older, or has not said its version yet", node.ErrOldServer)
		}
		return s.propose(ctx, key, cmd)
	}
	c := callerOf(ctx)
	o := &ledger.Order{By: c.id.Name, Role: c.id.Role, Command: cmd}
	if c.signature != "" {
		var err error
		if o.Signature, err = order.ParseSignature(c.signature); err != nil {
			return ledger.Result{}, invalid("header %s: %v", order.SignatureHeader, err)
		}
	}
	if err := s.precheck(ctx, key, o); err != nil {
		return ledger.Result{}, err
	}
	res, err := s.propose(ctx, key, o)
	if res.Code == ledger.CodeWaiting {
		err = &refused{reason: joulev1.ErrorReason_ERROR_REASON_WAITING, msg: res.Msg, order: uint32(res.ID)}
	}
	return res, err
}

// propose submits a command to the Raft log unchanged. If the ledger refuses it, propose counts
// that against the caller's limit of refusals and returns it as an error.
func (s *Server) propose(ctx context.Context, key string, cmd ledger.Command) (ledger.Result, error) {
	res, err := s.node.Submit(ctx, ledger.Envelope{Key: key, Command: cmd})
	if err != nil {
		return res, err
	}
	noteChange(ctx)
	if res.Code != ledger.CodeOK {
		s.limiter.refused(callerOf(ctx))
	}
	return res, res.Err()
}

// precheck keeps two kinds of orders out of the log. One that lacks a valid signature would
// look like a forgery to the audit; the caller is told what to sign. One that would wait and
// then fail, such as for a misspelt name, is refused at once.
func (s *Server) precheck(ctx context.Context, key string, o *ledger.Order) error {
	waits, now := false, s.node.Now()
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		if l.Answered(key, o) {
			return nil // the ledger answers a repeat
		}
		var res ledger.Result
		waits, res = l.Authorize(now, key, o)
		if p, _ := l.Person(o.By); res.Code == ledger.CodeSignature && !o.Signed() && p.HasKey() {
			cluster := l.Controls().Cluster
			return &refused{reason: joulev1.ErrorReason_ERROR_REASON_SIGNATURE, msg: res.Msg,
				sign: &joulev1.SignatureDemand{ClusterId: cluster[:], By: o.By, UnixMs: int64(now), PublicKey: p.PublicKey[:], Command: wire.AppendCommand(nil, o.Command)}}
		}
		return res.Err()
	})
	if err != nil || !waits {
		return err
	}
	var res ledger.Result
	if err := s.node.ReadHere(func(l *ledger.Ledger) { res, _ = l.Fork().Rehearse(now, o.Command) }); err != nil {
		return err
	}
	return res.Err()
}
