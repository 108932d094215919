package server

import (
	"cmp"
	"context"
	"encoding/hex"
	"time"

	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/overview"
	"github.com/joulecloud/joule/settlement/textfile"
)

// Page sizes of the listing calls.
const (
	pageSizeDefault = 1000
	pageSizeMax     = 10000
)

func pageSize(n uint32) (int, error) {
	switch {
	case n == 0:
		return pageSizeDefault, nil
	case n > pageSizeMax:
		return 0, invalid("page_size: at most %d, got %d", pageSizeMax, n)
	}
	return int(n), nil
}

// part reads a part of the ledger for whoever reads it in many, unless the caller has
// left.
func (s *Server) part(ctx context.Context, fn func(*ledger.Ledger) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return s.node.Read(ctx, fn)
}

// ListHosts implements SettlementServiceHandler.
func (s *Server) ListHosts(ctx context.Context, r *joulev1.ListHostsRequest) (*joulev1.ListHostsResponse, error) {
	var of ledger.SupplierID
	resting := s.overview.Resting(ctx)
	page, more, err := list(ctx, s, r.AfterId, r.PageSize, func(l *ledger.Ledger) (uint32, error) {
		if r.Supplier != "" {
			sup, ok := l.Supplier(r.Supplier)
			if !ok {
				return 0, notFound("supplier %q", r.Supplier)
			}
			of = sup.ID
		}
		return uint32(l.HostCount()), nil
	}, func(n names, id uint32) *joulev1.Host {
		h, ok := n.l.HostByID(ledger.HostID(id))
		if !ok || of != 0 && h.Supplier != of {
			return nil
		}
		v := &joulev1.Host{Id: id, Name: h.Name, Supplier: n.supplier(h.Supplier), Class: className(h.Class), OpenLeases: h.OpenLeases, Retired: h.Retired,
			Refused: cmp.Or(n.l.Refused(h.ID), resting[h.Name]), StandbyPercent: uint32(h.StandbyPercent), PublicKey: h.PublicKey[:]}
		if h.HasOffer {
			v.Offer = joulev1.NewPrices(h.Offer.With(h.ExtraOffer))
			v.GpuPrices = overview.GPUPrices(n.l, h.ID)
		}
		if at := n.l.Location(h.ID); at.Country != "" || len(at.RoundTrips) > 0 {
			v.Location = apiLocation(at)
		}
		connected, last := s.hosts.sessions.heard(h.ID)
		v.Connected = connected
		if callerOf(ctx).id.Role == access.Customer { // who needn't know its supplier's affairs
			if v.OpenLeases = 0; v.Refused != "" {
				v.Refused = "it takes no new work"
			}
			return v
		}
		if !last.IsZero() {
			v.LastHeardMs, v.HeardAgoMs = last.UnixMilli(), new(time.Since(last).Milliseconds())
		}
		return v
	})
	return &joulev1.ListHostsResponse{Hosts: page, More: more}, err
}

// GetCustomer implements SettlementServiceHandler.
func (s *Server) GetCustomer(ctx context.Context, r *joulev1.GetCustomerRequest) (*joulev1.GetCustomerResponse, error) {
	if err := textfile.CheckPasted("namespace", r.Namespace); err != nil {
		return nil, invalid("%v", err)
	}
	out := &joulev1.GetCustomerResponse{}
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		c, ok := l.Customer(r.Customer)
		if r.Customer == "" && r.Namespace != "" {
			if c, ok = l.CustomerOfNamespace(r.Namespace); !ok {
				return notFound("customer of namespace %q", r.Namespace)
			}
		}
		if !ok {
			return notFound("customer %q", r.Customer)
		}
		out.Name, out.Namespace, out.PayIn = c.Name, c.Namespace, joulev1.Currency(c.PayIn)
		return nil
	})
	return out, err
}

// GetStatus implements SettlementServiceHandler. It answers on any server.
func (s *Server) GetStatus(ctx context.Context, _ *joulev1.GetStatusRequest) (*joulev1.GetStatusResponse, error) {
	st := s.node.Status()
	usd, joule := s.node.Sums()
	return &joulev1.GetStatusResponse{
		Server: s.cfg.Name, Version: s.cfg.Version, Leader: st.Leader, LeaderAddress: st.LeaderAddr,
		AppliedIndex: st.AppliedIndex, Entries: st.Entries, Digest: hex.EncodeToString(st.Digest[:]),
		LedgerUnixMs: int64(st.LedgerTime), ClockAheadMs: st.ClockAhead.Milliseconds(), UnreadBlocks: st.Unread, RateNusdPerJoule: int64(st.Rates.InForce.NUSDPerJoule), RateId: uint32(st.Rates.InForce.ID),
		FeePpm: st.Policy.FeePPM, SliceMs: st.Policy.SliceMs, UsdSum: usd, JouleSum: joule,
		Sessions: uint32(s.hosts.sessions.count()),
	}, nil
}
