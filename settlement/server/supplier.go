package server

import (
	"context"
	"errors"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// SuspendSupplier implements SettlementServiceHandler. It also drains the supplier's hosts that have tasks.
// A repeat drains them again, so it is the remedy if Nomad was unreachable.
func (s *Server) SuspendSupplier(ctx context.Context, r *joulev1.SuspendSupplierRequest) (*joulev1.SuspendSupplierResponse, error) {
	if _, err := s.submit(ctx, r.Key, &ledger.SuspendSupplier{Supplier: r.Supplier, Why: r.Why}); err != nil {
		return nil, err
	}
	busy, err := s.busyHostsOfSuspended(ctx, r.Supplier)
	if err != nil {
		return nil, err
	}
	out := &joulev1.SuspendSupplierResponse{}
	var failures []error
	for _, host := range busy {
		nodes, err := s.cfg.Drainer.Drain(ctx, host, drainDeadline)
		failures = append(failures, err)
		if err == nil && nodes > 0 {
			out.DrainedHosts = append(out.DrainedHosts, host)
		}
	}
	if err := errors.Join(failures...); err != nil {
		out.NomadError = err.Error()
	}
	return out, nil
}

// busyHostsOfSuspended returns the hosts with open leases, or none if the supplier was resumed meanwhile.
func (s *Server) busyHostsOfSuspended(ctx context.Context, name string) (busy []string, _ error) {
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		supplier, _ := l.Supplier(name)
		if !l.Suspended(supplier.ID) {
			return nil
		}
		for id := range l.HostCount() {
			if h, _ := l.HostByID(id + 1); h.Supplier == supplier.ID && h.OpenLeases > 0 {
				busy = append(busy, h.Name)
			}
		}
		return nil
	})
	return busy, err
}

// ResumeSupplier implements SettlementServiceHandler.
func (s *Server) ResumeSupplier(ctx context.Context, r *joulev1.ResumeSupplierRequest) (*joulev1.ResumeSupplierResponse, error) {
	_, err := s.submit(ctx, r.Key, &ledger.ResumeSupplier{Supplier: r.Supplier})
	return &joulev1.ResumeSupplierResponse{}, err
}

// SetDollarPayouts implements SettlementServiceHandler.
func (s *Server) SetDollarPayouts(ctx context.Context, r *joulev1.SetDollarPayoutsRequest) (*joulev1.SetDollarPayoutsResponse, error) {
	_, err := s.submit(ctx, r.Key, &ledger.SetDollarPayouts{On: r.On})
	return &joulev1.SetDollarPayoutsResponse{}, err
}
