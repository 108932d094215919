package server

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// GetMarket implements SettlementServiceHandler.
func (s *Server) GetMarket(ctx context.Context, r *joulev1.GetMarketRequest) (*joulev1.GetMarketResponse, error) {
	switch {
	case r.Cores > ledger.LeaseMilliCoresMax/1000:
		return nil, invalid("cores: want at most %d, got %d", ledger.LeaseMilliCoresMax/1000, r.Cores)
	case r.MemoryMib > ledger.LeaseMemoryMiBMax:
		return nil, invalid("memory_mib: want at most %d, got %d", ledger.LeaseMemoryMiBMax, r.MemoryMib)
	case len(r.GpuModel) > ledger.NameBytesMax:
		return nil, invalid("gpu_model: want at most %d bytes, got %.80q", ledger.NameBytesMax, r.GpuModel)
	}
	out, err := s.overview.Market(ctx, r)
	if err != nil {
		return nil, err
	}
	who := callerOf(ctx).id
	for _, cost := range out.Ranking {
		if who.Role == access.Supplier && cost.Supplier != who.Subject {
			cost.Host, cost.Supplier = "", "" // as in ListHosts, a supplier sees only its own hosts
		}
	}
	return out, nil
}

// ofNoSupplier keeps a supplier's standing, which names its hosts' faults, from customers.
func ofNoSupplier(_ context.Context, _ *Server, req any, _ string) error {
	if name := req.(*joulev1.GetMarketRequest).Supplier; name != "" {
		return forbidden("supplier: only %.64q and the operators see its standing", name)
	}
	return nil
}

// Challenge implements JoinServiceHandler.
func (s *Server) Challenge(ctx context.Context, r *joulev1.ChallengeRequest) (*joulev1.ChallengeResponse, error) {
	arrived := time.Now()
	host, err := s.authenticate(ctx, "Challenge", r.Auth, fmt.Sprintf("%x", sha256.Sum256(r.Report)))
	if err != nil {
		return nil, err
	}
	var report joulev1.ChallengeReport
	if err := proto.Unmarshal(r.Report, &report); err != nil {
		return nil, invalid("report: %v", err)
	}
	if s.cfg.Examiner == nil || host.Retired {
		return &joulev1.ChallengeResponse{DurationMs: time.Hour.Milliseconds()}, nil
	}
	return s.cfg.Examiner.Step(ctx, &host, &report, arrived)
}

// SetEarnedStake implements SettlementServiceHandler.
func (s *Server) SetEarnedStake(ctx context.Context, r *joulev1.SetEarnedStakeRequest) (*joulev1.SetEarnedStakeResponse, error) {
	_, err := s.submit(ctx, r.Key, &ledger.SetEarnedStake{EarnedStake: ledger.EarnedStake{SharePPM: r.SharePpm, Starter: ledger.NUSD(r.StarterNusd)}})
	return &joulev1.SetEarnedStakeResponse{}, err
}
