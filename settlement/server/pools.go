package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// silentAfter is after which silence a member is shown as silent.
const silentAfter = 2 * time.Second

// reportsByPool groups the last reports of open members by pool.
func (s *Server) reportsByPool(l *ledger.Ledger) map[ledger.PoolID][]witness.Heard {
	out := map[ledger.PoolID][]witness.Heard{}
	for _, h := range s.cfg.Witness.Reports() {
		if at, ok := l.Place(h.Lease); ok && !at.Closed {
			out[at.Pool] = append(out[at.Pool], h)
		}
	}
	return out
}

// pool converts a pool for the API; nil if there is none of that id.
func (n names) pool(id ledger.PoolID, heard []witness.Heard) *joulev1.Pool {
	p, ok := n.l.Pool(id)
	if !ok {
		return nil
	}
	customer, job := n.l.PoolJob(&p)
	v := &joulev1.Pool{Id: uint32(id), Customer: n.customer(customer), Slots: uint32(p.Slots)}
	v.Job, v.Group = jobOf(job, p.Group)
	for _, at := range n.l.SlotsOf(id, nil) {
		if s, _ := n.l.Slot(at); s.Holder != 0 {
			v.Held++
		}
	}
	for i := range heard {
		if at, _ := n.l.Place(heard[i].Lease); at.Slot == 0 {
			v.Standbys++
			if state := memberState(at, &heard[i]); state == "standing by" || state == "on trial" {
				v.Ready++
			}
		}
	}
	return v
}

// memberState is what a member does, in a word or two.
func memberState(at ledger.Place, h *witness.Heard) string {
	switch {
	case h.At.IsZero() || time.Since(h.At) > silentAfter:
		return "silent"
	case h.Late(time.Now()):
		return "late"
	case h.Leaving, h.Ended:
		return "leaving"
	case h.Draining:
		return "finishing"
	case !h.Ready:
		return "getting ready"
	case at.Slot != 0:
		return "active"
	case h.Trial:
		return "on trial"
	}
	return "standing by"
}

// ListPools implements SettlementServiceHandler.
func (s *Server) ListPools(ctx context.Context, r *joulev1.ListPoolsRequest) (*joulev1.ListPoolsResponse, error) {
	pools, more, err := s.pools(ctx, func(p *joulev1.Pool) bool { return r.Customer == "" || p.Customer == r.Customer })
	return &joulev1.ListPoolsResponse{Pools: pools, More: more}, err
}

func (s *Server) pools(ctx context.Context, want func(*joulev1.Pool) bool) (_ []*joulev1.Pool, more bool, _ error) {
	var heard map[ledger.PoolID][]witness.Heard
	return list(ctx, s, 0, pageSizeMax, func(l *ledger.Ledger) (uint32, error) {
		if heard == nil {
			heard = s.reportsByPool(l)
		}
		return uint32(l.PoolCount()), nil
	}, func(n names, id uint32) *joulev1.Pool {
		p := n.pool(ledger.PoolID(id), heard[ledger.PoolID(id)])
		// A pool without members is listed only while its service exists.
		if p == nil || p.Held+p.Standbys == 0 && (s.cfg.Services == nil || !s.cfg.Services.Serves(ledger.PoolID(id))) || !want(p) {
			return nil
		}
		return p
	})
}

// poolNamed finds the one pool that a request names.
func (s *Server) poolNamed(ctx context.Context, customer, job, group string) (*joulev1.Pool, error) {
	if job == "" {
		return nil, invalid("job: must not be empty")
	}
	pools, _, err := s.pools(ctx, func(p *joulev1.Pool) bool {
		return (customer == "" || p.Customer == customer) && p.Job == job && (group == "" || p.Group == group)
	})
	switch {
	case err != nil:
		return nil, err
	case len(pools) == 0 && group == "":
		return nil, notFound("pool of job %q", job)
	case len(pools) == 0:
		return nil, notFound("pool of job %q, group %q", job, group)
	case len(pools) > 1 && pools[0].Customer != pools[1].Customer:
		return nil, invalid("customer: must be named, for %q and %q have such a job", pools[0].Customer, pools[1].Customer)
	case len(pools) > 1:
		return nil, invalid("group: must be named, for job %q has pools %q and %q", job, pools[0].Group, pools[1].Group)
	}
	return pools[0], nil
}

// GetPool implements SettlementServiceHandler.
func (s *Server) GetPool(ctx context.Context, r *joulev1.GetPoolRequest) (*joulev1.GetPoolResponse, error) {
	p, err := s.poolNamed(ctx, r.Customer, r.Job, r.Group)
	if err != nil {
		return nil, err
	}
	out := &joulev1.GetPoolResponse{Pool: p}
	if err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		out.Members = names{l}.members(ledger.PoolID(p.Id), s.reportsByPool(l)[ledger.PoolID(p.Id)])
		for _, m := range out.Members {
			h, _ := s.cfg.Witness.LastReport(ledger.LeaseID(m.LeaseId))
			active, standby := perHour(l, ledger.LeaseID(m.LeaseId), h.Overtime)
			out.PriceNusdPerHour += active + standby
			out.StandbyPriceNusdPerHour += standby
		}
		return nil
	}); err != nil {
		return nil, err
	}
	if s.cfg.Cluster != nil {
		r, err := s.cfg.Cluster.Moves(ctx, ledger.PoolID(p.Id))
		if err != nil {
			return nil, err
		}
		out.Moves, out.Size = r.Moves, r.Size
	}
	return out, nil
}

// perHour returns a member's greatest cost per hour, as active or as standby.
func perHour(l *ledger.Ledger, id ledger.LeaseID, overtime bool) (active, standby int64) {
	const hour = 3_600_000
	le, _ := l.Lease(id)
	if le.SliceMs == 0 {
		return 0, 0
	}
	slice, ms := int64(le.SliceNUSD), int64(le.SliceMs)
	n := slice/ms*hour + slice%ms*hour/ms
	if le.Slot == 0 && !overtime {
		return 0, n * int64(le.StandbyPercent) / 100
	}
	return n, 0
}

// members shows a pool's members: those that hold its slots first, then the others that
// were heard.
func (n names) members(id ledger.PoolID, heard []witness.Heard) []*joulev1.PoolMember {
	for _, at := range n.l.SlotsOf(id, nil) {
		s, _ := n.l.Slot(at)
		if s.Holder != 0 && !slices.ContainsFunc(heard, func(h witness.Heard) bool { return h.Lease == s.Holder }) {
			heard = append(heard, witness.Heard{Member: witness.Member{Lease: s.Holder}})
		}
	}
	var out []*joulev1.PoolMember
	for i := range heard {
		h := &heard[i]
		at, _ := n.l.Place(h.Lease)
		lease, _ := n.l.Lease(h.Lease)
		m := &joulev1.PoolMember{LeaseId: uint64(h.Lease), Host: n.host(at.Host), Supplier: n.supplier(lease.Supplier), Allocation: lease.Alloc,
			State: memberState(at, h), Epoch: at.Epoch, Suspended: at.Suspended, HeardMs: -1, TermMs: h.Term.Milliseconds()}
		if h.Status != "" {
			m.Status = &h.Status
		}
		if !h.At.IsZero() {
			m.HeardMs = time.Since(h.At).Milliseconds()
		}
		if s, ok := n.l.Slot(at.Slot); ok {
			m.Slot = uint32(s.Number)
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b *joulev1.PoolMember) int {
		return cmp.Or(cmp.Compare(a.Slot-1, b.Slot-1), cmp.Compare(a.LeaseId, b.LeaseId)) // none, 0, comes last
	})
	return out
}

// MoveSlot implements SettlementServiceHandler.
func (s *Server) MoveSlot(ctx context.Context, r *joulev1.MoveSlotRequest) (*joulev1.MoveSlotResponse, error) {
	p, err := s.poolNamed(ctx, r.Customer, r.Job, r.Group)
	if err != nil {
		return nil, err
	}
	if r.Slot > ledger.PoolSlotsMax {
		return nil, invalid("slot: must be from 1 to %d, got %d", ledger.PoolSlotsMax, r.Slot)
	}
	if s.cfg.Cluster == nil {
		return nil, refuse(joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, "this server moves no slots")
	}
	slot := r.Slot
	if slot == 0 {
		slot, err = s.firstHeldSlot(ctx, ledger.PoolID(p.Id))
		if err != nil {
			return nil, err
		}
	}
	move, err := s.cfg.Cluster.Move(ctx, &joulev1.MoveRequest{Pool: p.Id, Slot: slot, ToLease: r.ToLease, Drill: r.Drill})
	if err != nil {
		return nil, err
	}
	return &joulev1.MoveSlotResponse{Move: move}, nil
}

// firstHeldSlot returns a slot's number, or 1 if no slot has a holder. A pool that has shrunk may have freed slot 1.
func (s *Server) firstHeldSlot(ctx context.Context, pool ledger.PoolID) (uint32, error) {
	number := uint32(1)
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		for _, id := range l.SlotsOf(pool, nil) {
			if slot, _ := l.Slot(id); slot.Holder != 0 {
				number = uint32(slot.Number)
				break
			}
		}
		return nil
	})
	return number, err
}
