package server

import (
	"context"
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const vacateIDBytesMax = 64

// VacateHost implements JoinServiceHandler.
func (s *Server) VacateHost(ctx context.Context, r *joulev1.VacateHostRequest) (*joulev1.VacateHostResponse, error) {
	host, err := s.authenticate(ctx, "VacateHost", r.Auth, fmt.Sprintf("%s %t", r.Id, r.End))
	switch {
	case err != nil:
		return nil, err
	case r.Id == "" || len(r.Id) > vacateIDBytesMax:
		return nil, invalid("id: want 1 to %d bytes, got %d", vacateIDBytesMax, len(r.Id))
	case r.End:
		err = s.cfg.Drainer.EndVacate(ctx, host.Name, r.Id)
	default:
		err = s.cfg.Drainer.Vacate(ctx, host.Name, r.Id)
	}
	if err != nil {
		return nil, fromNomad(err)
	}
	return &joulev1.VacateHostResponse{}, nil
}
