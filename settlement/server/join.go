package server

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// NewHosts is Nomad's part in taking hosts in.
type NewHosts interface {
	NomadClient(ctx context.Context) (*joulev1.NomadClient, error)
	StartTestTask(ctx context.Context, namespace, host string) error
	// TestTaskState returns "none", "pending", "failed" or "complete", and the last event.
	TestTaskState(ctx context.Context, namespace, host string) (state, event string, err error)
}

// JoinHost implements JoinServiceHandler. It checks the request before it proposes anything, since
// anybody may call it.
func (s *Server) JoinHost(ctx context.Context, r *joulev1.JoinHostRequest) (*joulev1.JoinedHost, error) {
	switch {
	case len(r.PublicKey) != ed25519.PublicKeySize || len(r.Signature) != ed25519.SignatureSize:
		return nil, invalid("public_key, signature: want %d and %d bytes, got %d and %d", ed25519.PublicKeySize, ed25519.SignatureSize, len(r.PublicKey), len(r.Signature))
	case r.StandbyPercent > 100:
		return nil, invalid("standby_percent: want at most 100 (got %d)", r.StandbyPercent)
	}
	cmd := &ledger.JoinHost{SecretHash: sha256.Sum256([]byte(r.Secret)), Name: r.Name, PublicKey: [32]byte(r.PublicKey), Signature: [64]byte(r.Signature)}
	var res ledger.Result
	now := s.node.Now()
	err := s.node.Read(ctx, func(l *ledger.Ledger) error { res = l.CheckJoin(cmd, now); return res.Err() })
	if err == nil && res.ID == 0 {
		res, err = s.propose(ctx, rand.Text(), cmd)
	}
	var host ledger.Host
	if err == nil {
		err = s.node.Read(ctx, func(l *ledger.Ledger) error { host, _ = l.HostByID(ledger.HostID(res.ID)); return nil })
	}
	if err == nil && !host.HasOffer && r.Offer != nil {
		_, err = s.propose(ctx, rand.Text(), &ledger.SetOffer{Host: host.Name, Prices: ledger.PricesOf(r.Offer.Vector()), StandbyPercent: uint8(r.StandbyPercent), Extra: extraChanges(r.Offer),
			GPUPrices: ledgerGPUPrices(r.GpuPrices)})
	}
	if err != nil {
		return nil, err
	}
	return s.overview.JoinedHost(ctx, host.ID)
}

// GetHostState implements JoinServiceHandler.
func (s *Server) GetHostState(ctx context.Context, r *joulev1.HostRequest) (*joulev1.JoinedHost, error) {
	host, err := s.authenticate(ctx, "GetHostState", r.Auth, "")
	if err != nil {
		return nil, err
	}
	return s.overview.JoinedHost(ctx, host.ID)
}

// hostInService authenticates a host, and refuses one that is retired.
func (s *Server) hostInService(ctx context.Context, method string, r *joulev1.HostRequest) (ledger.Host, error) {
	host, err := s.authenticate(ctx, method, r.Auth, "")
	if err == nil && host.Retired {
		err = refuse(joulev1.ErrorReason_ERROR_REASON_CLOSED, "host %q is retired: run `joule leave`, then join with a new invitation", host.Name)
	}
	return host, err
}

// GetNomadClient implements JoinServiceHandler.
func (s *Server) GetNomadClient(ctx context.Context, r *joulev1.HostRequest) (*joulev1.NomadClient, error) {
	if _, err := s.hostInService(ctx, "GetNomadClient", r); err != nil {
		return nil, err
	}
	client, err := s.cfg.NewHosts.NomadClient(ctx)
	if err != nil {
		return nil, fromNomad(err)
	}
	return s.chooseNomadRoute(ctx, client, r.CanLink)
}

// LeaveCluster implements JoinServiceHandler.
func (s *Server) LeaveCluster(ctx context.Context, r *joulev1.LeaveClusterRequest) (*joulev1.JoinedHost, error) {
	host, err := s.authenticate(ctx, "LeaveCluster", r.Auth, fmt.Sprint(r.DeadlineMs))
	if err != nil {
		return nil, err
	}
	deadline, err := drainDeadlineOf(r.DeadlineMs)
	if err != nil {
		return nil, err
	}
	if _, err := s.cfg.Drainer.Drain(ctx, host.Name, deadline); err != nil && host.OpenLeases > 0 {
		return nil, fromNomad(err)
	}
	if !host.Retired {
		if _, err := s.propose(ctx, rand.Text(), &ledger.RetireHost{Host: host.Name}); err != nil {
			return nil, err
		}
	}
	return s.overview.JoinedHost(ctx, host.ID)
}
