package server

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/wire"
)

// authSkewMax is how far a host's clock may be from the server's in a signed
// unary request.
const authSkewMax = 5 * time.Minute

func unauthenticated(format string, args ...any) error {
	return refuse(joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED, format, args...)
}

// enrolledHost looks an enrolled host up.
func enrolledHost(ctx context.Context, n Node, name string) (ledger.Host, error) {
	var host ledger.Host
	err := n.Read(ctx, func(l *ledger.Ledger) error {
		h, ok := l.Host(name)
		if !ok {
			return unauthenticated("host %q is not enrolled", name)
		}
		host = h
		return nil
	})
	return host, err
}

// knownHost is enrolledHost for who needs only its name and key, which never change: a host that
// this server knows has its session while no server leads, for its terms depend on it.
func (s *sessionServer) knownHost(ctx context.Context, name string) (host ledger.Host, err error) {
	known := false
	if err := s.node.ReadHere(func(l *ledger.Ledger) { host, known = l.Host(name) }); err == nil && known {
		return host, nil
	}
	return enrolledHost(ctx, s.node, name)
}

// authenticate checks a signed unary request of a host.
func (s *Server) authenticate(ctx context.Context, method string, auth *joulev1.HostAuth, body string) (ledger.Host, error) {
	if auth == nil {
		return ledger.Host{}, unauthenticated("auth: required")
	}
	host, err := enrolledHost(ctx, s.node, auth.Host)
	if err != nil {
		return host, err
	}
	skew := s.now().Sub(time.UnixMilli(auth.UnixMs)).Abs()
	if skew > authSkewMax {
		return host, unauthenticated("auth.unix_ms: %d is %s from this server's clock, at most %s: check the host's clock",
			auth.UnixMs, skew.Round(time.Second), authSkewMax)
	}
	signed := wire.HostRequestSigningBytes(method, auth.Host, auth.UnixMs, body)
	if !ed25519.Verify(host.PublicKey[:], signed, auth.Signature) {
		return host, unauthenticated("auth.signature: not made by the key of host %q", auth.Host)
	}
	return host, nil
}

// OpenLease implements HostServiceHandler.
func (s *Server) OpenLease(ctx context.Context, r *joulev1.OpenLeaseRequest) (*joulev1.OpenLeaseResponse, error) {
	host, err := s.authenticate(ctx, "OpenLease", r.Auth, wire.OpenLeaseBody(r.AllocId, r.Task, r.Invocation))
	if err != nil {
		return nil, err
	}
	out, err := s.openLease(ctx, &host, r)
	if err != nil && r.AllocId != wire.ProbeAllocation {
		s.refusedLeases.note(err)
	}
	return out, err
}

// openLease checks an authenticated host's request against Nomad, and opens the lease.
func (s *Server) openLease(ctx context.Context, host *ledger.Host, r *joulev1.OpenLeaseRequest) (*joulev1.OpenLeaseResponse, error) {
	task, err := s.allocs.Task(ctx, r.AllocId, r.Task)
	if err != nil {
		return nil, err
	}
	if task.Host != host.Name {
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_WRONG_NODE,
			"allocation %s is placed on host %q, not on %q", r.AllocId, task.Host, host.Name)
	}
	if err := s.checkConstraints(ctx, host, task); err != nil {
		return nil, err
	}
	job, group := terms(task)
	cmd := &ledger.OpenLease{
		Host: host.Name, Namespace: task.Namespace, Job: job, Group: markRerun(group, task.RerunOf), Task: task.Name,
		Alloc: r.AllocId, Invocation: r.Invocation,
		Resources: ledger.Resources{MilliCores: task.MilliCores, MemoryMiB: task.MemoryMiB, GPUs: uint32(len(task.Devices))},
		MaxPrices: ledger.PricesOf(task.MaxPrices),
		Budget:    ledger.NUSD(task.BudgetNUSD), Devices: task.Devices, Slots: task.Slots, Extra: extraLimits(task, host.ExtraOffer),
	}
	if !task.LooseCap {
		cmd.Cap = ledger.NUSD(task.Cap.Active)
	}
	if err := s.limitLease(ctx, cmd, task); err != nil {
		return nil, err
	}
	res, err := s.openWithCards(ctx, host.ID, cmd, task.Cards)
	if err != nil {
		return nil, err
	}
	if err := s.recheckLease(ctx, host, res.Lease.Lease, task); err != nil {
		return nil, err
	}
	if task.Slots > 0 && !task.Scaled {
		if err := s.unscale(ctx, res.Lease.Lease, task.Slots); err != nil {
			return nil, err
		}
	}
	prices, err := s.leasePrices(ctx, res.Lease.Lease)
	if err != nil {
		return nil, err
	}
	out := &joulev1.OpenLeaseResponse{
		LeaseId: uint64(res.Lease.Lease), Epoch: res.Lease.Epoch, HostId: uint32(host.ID),
		Prices: joulev1.NewPrices(prices), Hold: res.Lease.Hold, Resources: apiResources(cmd.Resources),
	}
	if cmd.Cap != 0 {
		if err := s.addAllowances(ctx, out); err != nil {
			return nil, err
		}
	}
	if r := task.Rollout; task.Slots > 0 {
		ms := func(d time.Duration) uint64 { return uint64(max(d.Milliseconds(), 0)) }
		out.Rollout = &joulev1.Rollout{AwaitReady: r.AwaitReady, MinHealthyMs: ms(r.MinHealthy), Trial: r.Trial, StartMs: ms(r.Start),
			KillTimeoutMs: ms(r.KillTimeout), OvertimeMs: ms(r.Overtime)}
	}
	for _, note := range []string{task.PoolNote(), task.Rollout.Note} {
		if note != "" {
			out.Notes = append(out.Notes, note)
		}
	}
	return out, nil
}

// unscale gives the pool of a lease the size that its job says, where an earlier version of
// the job had it follow what there was to do.
func (s *Server) unscale(ctx context.Context, id ledger.LeaseID, slots uint16) error {
	var p ledger.Pool
	if err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		at, _ := l.Place(id)
		p, _ = l.Pool(at.Pool)
		return nil
	}); err != nil || !p.Sized || p.Slots == slots {
		return err
	}
	_, err := s.propose(ctx, rand.Text(), &ledger.SizePool{Pool: p.ID, Slots: slots})
	return err
}

// CloseLease implements HostServiceHandler, for a lease whose task never ran.
// (It is the host's CloseLease: SettlementService has one of its own.)
func (h hostService) CloseLease(ctx context.Context, r *joulev1.HostCloseLeaseRequest) (*joulev1.HostCloseLeaseResponse, error) {
	body := wire.CloseLeaseBody(r.LeaseId)
	if r.LeaseId == 0 {
		body = wire.OpenLeaseBody(r.AllocId, r.Task, r.Invocation)
	}
	host, err := h.authenticate(ctx, "CloseLease", r.Auth, body)
	if err != nil {
		return nil, err
	}
	if r.LeaseId != 0 && r.AllocId+r.Task+r.Invocation != "" {
		return nil, invalid("lease_id: must be 0 where alloc_id, task and invocation name the lease, got %d", r.LeaseId)
	}
	id := ledger.LeaseID(r.LeaseId)
	if id == 0 {
		if id, err = h.leaseFor(ctx, r.AllocId, r.Task, r.Invocation); err != nil {
			return nil, err
		}
	}
	_, err = h.propose(ctx, derivedKey("close", host.Name, fmt.Sprint(id)),
		&ledger.CloseLease{Lease: id, Reason: ledger.CloseNotRun, Host: host.ID})
	if err != nil {
		return nil, err
	}
	return &joulev1.HostCloseLeaseResponse{}, nil
}

// leaseFor finds the lease of an invocation of a Nomad task. The host forgets one
// that isn't found: so the answer is up to date whatever consistency it asks for.
func (s *Server) leaseFor(ctx context.Context, alloc, task, invocation string) (id ledger.LeaseID, err error) {
	err = s.node.Read(node.WithConsistency(ctx, node.Consistent), func(l *ledger.Ledger) error {
		le, ok := l.LeaseByKey(alloc, task, invocation)
		if !ok {
			return refuse(joulev1.ErrorReason_ERROR_REASON_NOT_FOUND,
				"no lease was opened for allocation %q, task %q, invocation %q", alloc, task, invocation)
		}
		id = le.ID
		return nil
	})
	return id, err
}

// hostService gives HostService's CloseLease a receiver apart from
// SettlementService's.
type hostService struct{ *Server }

// derivedKey is the idempotency key of a command whose identity is in its
// fields: 64 hex digits over them.
func derivedKey(fields ...string) string {
	h := sha256.New()
	for _, f := range fields {
		fmt.Fprintf(h, "%d:%s,", len(f), f)
	}
	return hex.EncodeToString(h.Sum(nil))
}
