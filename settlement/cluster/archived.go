package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/journal"
)

// archivedTimeout bounds the transfer of one index, which has some megabytes.
const archivedTimeout = 5 * time.Minute

// Archived implements node.JournalSource. Servers of earlier versions have nothing archived.
func (a *Agent) Archived(ctx context.Context, first uint64) (*journal.Archived, error) {
	ctx, cancel := context.WithTimeout(ctx, archivedTimeout)
	defer cancel()
	var errs []error
	for _, addr := range a.sources(ctx, first, first) {
		r, err := a.bulk(addr).Archived(ctx, &joulev1.ArchivedRequest{First: first})
		if len(r.GetStub()) > 0 {
			return &journal.Archived{Stub: r.Stub, Index: r.Index}, nil
		}
		if err != nil && connect.CodeOf(err) != connect.CodeUnimplemented {
			errs = append(errs, fmt.Errorf("server %s: %w", addr, err))
		}
	}
	return nil, errors.Join(errs...)
}

// Archived implements PeerServiceHandler.
func (s *service) Archived(_ context.Context, r *joulev1.ArchivedRequest) (*joulev1.ArchivedResponse, error) {
	n, err := s.node()
	if err != nil {
		return nil, err
	}
	a, err := n.Journal().ArchivedAt(r.First)
	if err != nil || a == nil {
		return &joulev1.ArchivedResponse{}, err
	}
	return &joulev1.ArchivedResponse{Stub: a.Stub, Index: a.Index}, nil
}
