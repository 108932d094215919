package server

import (
	"cmp"
	"context"
	"errors"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Drainer drains hosts in Nomad.
type Drainer interface {
	// Drain starts to drain a host's nodes, and returns how many.
	Drain(ctx context.Context, host string, deadline time.Duration) (nodes int, err error)
	// Undrain cancels that.
	Undrain(ctx context.Context, host string) (nodes int, err error)
	// Vacate drains a host at once for its owner. EndVacate ends the drain with that id, and no other.
	Vacate(ctx context.Context, host, id string) error
	EndVacate(ctx context.Context, host, id string) error
}

const (
	drainDeadline    = time.Hour // where none is asked for
	drainDeadlineMax = 30 * 24 * time.Hour
)

// DrainHost implements SettlementServiceHandler. Nomad stops each of the host's tasks when
// its replacement is placed; one that has a slot of a pool hands it over first.
func (s *Server) DrainHost(ctx context.Context, r *joulev1.DrainHostRequest) (*joulev1.DrainHostResponse, error) {
	deadline, err := drainDeadlineOf(r.DeadlineMs)
	if err != nil {
		return nil, err
	}
	out := &joulev1.DrainHostResponse{}
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		h, ok := l.Host(r.Host)
		if !ok {
			return notFound("host %q", r.Host)
		}
		out.OpenLeases = h.OpenLeases
		return nil
	})
	if err != nil {
		return nil, err
	}
	var nodes int
	if r.Cancel {
		nodes, err = s.cfg.Drainer.Undrain(ctx, r.Host)
	} else {
		nodes, err = s.cfg.Drainer.Drain(ctx, r.Host, deadline)
	}
	switch {
	case err != nil:
		return nil, fromNomad(err)
	case nodes == 0:
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, "Nomad knows no node of host %q that is up", r.Host)
	}
	return out, nil
}

func drainDeadlineOf(ms int64) (time.Duration, error) {
	if ms < 0 || ms > drainDeadlineMax.Milliseconds() {
		return 0, invalid("deadline_ms: must be up to %d, 30 days, got %d", drainDeadlineMax.Milliseconds(), ms)
	}
	return cmp.Or(time.Duration(ms)*time.Millisecond, drainDeadline), nil
}

// fromNomad turns an error of Nomad's into a refusal for the caller.
func fromNomad(err error) error {
	if errors.Is(err, nomad.ErrForbidden) {
		return refuse(joulev1.ErrorReason_ERROR_REASON_FORBIDDEN, "%v", err)
	}
	return refuse(joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "%v", err)
}
