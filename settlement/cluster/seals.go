package cluster

import (
	"context"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// SetSealService lets the other servers ask this one to sign checkpoints.
func (a *Agent) SetSealService(s joulev1connect.SealServiceHandler) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.seals = s
}

// SealClient returns a client of the server at a Raft address.
func (a *Agent) SealClient(addr string) joulev1connect.SealServiceClient {
	return joulev1connect.NewSealServiceClient(a.client, "http://"+addr, connect.WithAcceptCompression("gzip", nil, nil), connect.WithReadMaxBytes(callBytes))
}

// SignCheckpoint implements SealServiceHandler.
func (s *service) SignCheckpoint(ctx context.Context, r *joulev1.SignCheckpointRequest) (*joulev1.SignCheckpointResponse, error) {
	s.a.mu.Lock()
	seals := s.a.seals
	s.a.mu.Unlock()
	if seals == nil {
		return nil, errStarting
	}
	return seals.SignCheckpoint(ctx, r)
}
