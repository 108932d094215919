package cluster

import (
	"context"
	"errors"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/leader/capacity"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

// SetController sets the controller that serves Move and Moves while this server leads.
func (a *Agent) SetController(c *failover.Controller) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.controller = c
}

// SetSizes sets the function that explains a pool's size in Moves.
func (a *Agent) SetSizes(sizes func(ledger.PoolID) (capacity.Size, string, bool)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sizes = sizes
}

func (a *Agent) failoverController() (*failover.Controller, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.controller == nil {
		return nil, errStarting
	}
	return a.controller, nil
}

// Moves returns the last moves of a pool's slots that the leader made, the newest last, and
// how it sizes the pool.
func (a *Agent) Moves(ctx context.Context, pool ledger.PoolID) (out *joulev1.MovesResponse, err error) {
	n := a.attached()
	if n == nil {
		return nil, errStarting
	}
	err = a.onLeader(ctx, n, func() (err error) {
		out, err = a.movesHere(n, pool)
		return err
	}, func(addr string) error {
		r, err := a.at(addr).Moves(ctx, &joulev1.MovesRequest{Pool: uint32(pool)})
		if err != nil {
			return fromLeader(addr, err)
		}
		out = r
		return nil
	})
	return out, err
}

func (a *Agent) movesHere(n *node.Node, pool ledger.PoolID) (*joulev1.MovesResponse, error) {
	c, err := a.failoverController()
	if err != nil {
		return nil, err
	}
	if !n.Store().IsLeader() {
		return nil, &node.NotLeaderError{}
	}
	out := &joulev1.MovesResponse{}
	for _, m := range c.Moves(pool) {
		out.Moves = append(out.Moves, apiMove(&m))
	}
	a.mu.Lock()
	sizes := a.sizes
	a.mu.Unlock()
	if sizes != nil {
		if s, why, ok := sizes(pool); ok {
			out.Size = &joulev1.PoolSize{Active: uint32(s.Active), Standby: uint32(s.Standby), Count: uint32(s.Count), Why: why}
		}
	}
	return out, nil
}

// Move asks the leader to give a slot to a standby. See failover.Controller.Request.
func (a *Agent) Move(ctx context.Context, r *joulev1.MoveRequest) (move *joulev1.SlotMove, err error) {
	n := a.attached()
	if n == nil {
		return nil, errStarting
	}
	err = a.onLeader(ctx, n, func() (err error) {
		move, err = a.moveHere(ctx, r)
		return err
	}, func(addr string) error {
		resp, err := a.at(addr).Move(ctx, r)
		if err != nil {
			return fromLeader(addr, err)
		}
		move = resp.Move
		return nil
	})
	return move, err
}

func (a *Agent) moveHere(ctx context.Context, r *joulev1.MoveRequest) (*joulev1.SlotMove, error) {
	c, err := a.failoverController()
	if err != nil {
		return nil, err
	}
	why := ledger.MovePromoted
	if r.Drill {
		why = ledger.MoveDrill
	}
	m, err := c.Request(ctx, ledger.PoolID(r.Pool), uint16(min(r.Slot, 1<<16-1)), ledger.LeaseID(r.ToLease), why)
	if errors.Is(err, failover.ErrNotLeader) {
		err = &node.NotLeaderError{}
	}
	if err != nil {
		return nil, err
	}
	return apiMove(&m), nil
}

// Moves implements PeerServiceHandler.
func (s *service) Moves(_ context.Context, r *joulev1.MovesRequest) (*joulev1.MovesResponse, error) {
	n, err := s.node()
	if err != nil {
		return nil, err
	}
	return s.a.movesHere(n, ledger.PoolID(r.Pool))
}

// Move implements PeerServiceHandler.
func (s *service) Move(ctx context.Context, r *joulev1.MoveRequest) (*joulev1.MoveResponse, error) {
	m, err := s.a.moveHere(ctx, r)
	return &joulev1.MoveResponse{Move: m}, err
}

func apiMove(m *failover.Move) *joulev1.SlotMove {
	us := func(t time.Time) int64 {
		if t.IsZero() {
			return 0
		}
		return t.UnixMicro()
	}
	return &joulev1.SlotMove{Slot: uint32(m.Slot), Epoch: m.Epoch, FromLease: uint64(m.From), ToLease: uint64(m.To), Why: m.Why.String(), Fault: m.Why.Side().String(),
		LastBeatUs: us(m.LastBeat), SuspectedUs: us(m.Suspected), SuspendedUs: us(m.Suspended), SilentUs: us(m.Silent),
		ActivatedUs: us(m.Activated), RunsUs: us(m.Runs)}
}
