package server

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/bill"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/report"
)

// This file reads from the journal what the ledger has forgotten (rule M17).

// recallBatch is how many forgotten leases a list reads at once.
const recallBatch = 256

// anyLease returns a lease, also a forgotten one.
func (s *Server) anyLease(ctx context.Context, id ledger.LeaseID) (ledger.Lease, error) {
	found, err := s.findLeases(ctx, []ledger.LeaseID{id})
	v, ok := found[id]
	if err == nil && !ok {
		err = notFound("lease L%d", id)
	}
	return v, err
}

// checkOwnLease refuses a lease that isn't the named customer's or supplier's own.
func (s *Server) checkOwnLease(ctx context.Context, id ledger.LeaseID, party ledger.Party, name string) error {
	var owner leaseFilter
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		known := false
		if party == ledger.PartyCustomer {
			var c ledger.Customer
			c, known = l.Customer(name)
			owner.customer = c.ID
		} else {
			var supplier ledger.Supplier
			supplier, known = l.Supplier(name)
			owner.supplier = supplier.ID
		}
		if !known {
			return notFound("lease L%d", id)
		}
		return nil
	})
	if err != nil {
		return err
	}
	own, err := s.ownsLease(ctx, &owner, id)
	if err == nil && !own {
		return notFound("lease L%d", id)
	}
	return err
}

// ownsLease reports whether a lease is of the filter's customer, or else of its supplier. For a
// forgotten lease it asks the journal's index, so nobody can make the server fetch another
// party's history from the archive.
func (s *Server) ownsLease(ctx context.Context, owner *leaseFilter, id ledger.LeaseID) (bool, error) {
	var own, forgotten bool
	var hosts []ledger.HostID
	err := s.node.ReadHere(func(l *ledger.Ledger) {
		lease, kept := l.Lease(id)
		own = kept && owner.matches(&lease)
		forgotten = l.Forgotten(id)
		if forgotten && owner.supplier != 0 {
			hosts = hostsOf(l, owner.supplier)
		}
	})
	if err != nil || !forgotten {
		return own, err
	}
	var next []ledger.LeaseID
	if owner.customer != 0 {
		next, err = s.history.LeasesOfCustomer(ctx, owner.customer, id-1, 1)
	} else {
		next, err = s.history.LeasesOfHosts(ctx, hosts, id-1, 1)
	}
	return slices.Contains(next, id), err
}

// findLeases returns those of some leases that exist, also the forgotten ones.
func (s *Server) findLeases(ctx context.Context, ids []ledger.LeaseID) (map[ledger.LeaseID]ledger.Lease, error) {
	found := make(map[ledger.LeaseID]ledger.Lease, len(ids))
	var forgotten []ledger.LeaseID
	err := s.node.Read(ctx, func(l *ledger.Ledger) error {
		for _, id := range ids {
			if v, ok := l.Lease(id); ok {
				found[id] = v
			} else if _, listed := found[id]; !listed && l.Forgotten(id) {
				found[id] = ledger.Lease{}
				forgotten = append(forgotten, id)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	past, err := s.pastLeases(ctx, forgotten)
	if err != nil {
		return nil, err
	}
	for _, v := range past {
		found[v.ID] = v
	}
	return found, nil
}

// pastLeases returns forgotten leases as the ledger had them, without what only a running lease needs.
func (s *Server) pastLeases(ctx context.Context, ids []ledger.LeaseID) ([]ledger.Lease, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	folded, _, err := s.fold(ctx, s.history.Sums, ids, 0)
	if err != nil {
		return nil, err
	}
	views := make([]ledger.Lease, len(ids))
	for i, f := range folded {
		if f.Closed == nil {
			return nil, fmt.Errorf("the journal has no end of lease L%d", ids[i])
		}
		views[i] = closedLease(f)
	}
	return views, s.node.ReadHere(func(l *ledger.Ledger) {
		for i := range views {
			host, _ := l.HostByID(views[i].Host)
			views[i].Supplier, views[i].Class = host.Supplier, host.Class
		}
	})
}

func closedLease(f *bill.Lease) ledger.Lease {
	o, u := f.Opened, &f.Usage
	v := ledger.Lease{
		ID: o.ID, Customer: o.Customer, Host: o.Host, Job: o.Job, Group: o.Group, Task: o.Task, Alloc: o.Alloc, Invocation: o.Invocation,
		Prices: o.Prices, Resources: o.Resources, FeePPM: o.FeePPM, SliceMs: o.SliceMs, PayIn: o.PayIn, Budget: o.Budget,
		Opened: f.OpenedAt, Closed: f.ClosedAt, Reason: f.Closed.Reason,
		LastSeq: u.Seq, Billed: u.Billed, Standby: u.Standby, Refused: u.Refused, Bounds: u.Bounds, Known: u.Known, Quality: u.Quality,
		ExtraPrices: f.ExtraPrices, ExtraUsage: f.ExtraUsage, ChargedNUSD: ledger.NUSD(f.Charged), PaidNJ: f.PaidNJ, FeeNJ: f.FeeNJ,
	}
	if f.Member != nil {
		v.Pool, v.StandbyPercent = f.Member.Pool, f.Member.StandbyPercent
	}
	if n := len(f.Conversions); n > 0 {
		v.LastRate = f.Conversions[n-1].Rate
	}
	switch {
	case f.Forgotten != nil:
		v.ChargedNUSD, v.LastRate = f.Forgotten.Charged, f.Forgotten.LastRate
	case o.PayIn == ledger.JOULE:
		v.ChargedNUSD = ledger.NUSD(bill.Floor(bill.Cost(f.Lines())).Int64())
	}
	return v
}

// leasesBefore returns the last lease that was opened before a time, or a skipped number after it; 0: none.
func (s *Server) leasesBefore(ctx context.Context, t ledger.Time) (ledger.LeaseID, error) {
	if t == 0 {
		return 0, nil
	}
	var low, high ledger.LeaseID // the answer is between them
	err := s.node.ReadHere(func(l *ledger.Ledger) {
		high = l.LeasesBefore(t)
		if !l.Forgotten(high) {
			low = high
		}
	})
	for err == nil && low < high {
		middle, probe := low+(high-low)/2, ledger.LeaseID(0)
		if err := s.node.ReadHere(func(l *ledger.Ledger) { probe = l.NextLease(middle) }); err != nil {
			return 0, err
		}
		// This reads only blocks before t, and finds nothing of a later lease.
		folded, _, err := s.fold(ctx, s.history.Sums, []ledger.LeaseID{probe}, t)
		if err != nil {
			return 0, err
		}
		if folded[0].Opened != nil {
			low = probe
		} else {
			high = middle
		}
	}
	return low, err
}

// entryReader is what History would have, if a method could be added to it.
type entryReader interface {
	Entry(ctx context.Context, seq uint64) (ledger.Entry, bool, error)
}

// rates returns some rates, also forgotten ones. It passes over id 0.
func (s *Server) rates(ctx context.Context, ids []ledger.RateID) (map[ledger.RateID]ledger.Rate, error) {
	rates, entries := map[ledger.RateID]ledger.Rate{}, map[uint64]bool{}
	err := s.node.ReadHere(func(l *ledger.Ledger) {
		for _, id := range ids {
			if rate, ok := l.RateByID(id); ok {
				rates[id] = rate
			} else if entry, ok := l.EntryOfRate(id); ok {
				entries[entry] = true
			}
		}
	})
	if err != nil {
		return nil, err
	}
	for seq := range entries {
		page, err := s.forgottenRates(ctx, seq)
		if err != nil {
			return nil, fmt.Errorf("read the rates in entry %d: %w", seq, err)
		}
		for _, rate := range page {
			rates[rate.ID] = rate
		}
	}
	return rates, nil
}

func (s *Server) forgottenRates(ctx context.Context, seq uint64) ([]ledger.Rate, error) {
	reader, ok := s.history.(entryReader)
	if !ok {
		return nil, fmt.Errorf("a %T can't read single entries", s.history)
	}
	e, _, err := reader.Entry(ctx, seq)
	if err != nil {
		return nil, err
	}
	page, ok := e.Fact.(*ledger.RatesForgotten)
	if !ok {
		return nil, fmt.Errorf("its kind is %d", e.Kind)
	}
	return page.Rates, nil
}

// addOldRates fills in the values of forgotten rates, which names.lease leaves out.
func (s *Server) addOldRates(ctx context.Context, leases []*joulev1.Lease) error {
	var ids []ledger.RateID
	for _, v := range leases {
		if v.RateId != 0 && v.RateNusdPerJoule == 0 {
			ids = append(ids, ledger.RateID(v.RateId))
		}
	}
	if len(ids) == 0 {
		return nil
	}
	rates, err := s.rates(ctx, ids)
	for _, v := range leases {
		if rate, ok := rates[ledger.RateID(v.RateId)]; ok {
			v.RateNusdPerJoule = int64(rate.NUSDPerJoule)
		}
	}
	return err
}

// recall prepares the ledger for a correction of a lease that it has forgotten.
func (s *Server) recall(ctx context.Context, id ledger.LeaseID) error {
	var needed bool
	err := s.node.ReadHere(func(l *ledger.Ledger) { needed = l.Forgotten(id) })
	if err != nil || !needed {
		return err
	}
	v, err := s.anyLease(ctx, id)
	if err != nil {
		return err
	}
	cmd := &ledger.RecallLease{Lease: id, Customer: v.Customer, Host: v.Host, Paid: v.PaidNJ, Fee: v.FeeNJ}
	if v.PayIn == ledger.USD {
		cmd.Charged = v.ChargedNUSD
	}
	err = s.node.ReadHere(func(l *ledger.Ledger) { needed = !l.Recalled(cmd) })
	if err == nil && needed {
		_, err = s.propose(ctx, rand.Text(), cmd)
	}
	return err
}

// pastJob sums up a job that the ledger doesn't have. It has no leases if it never existed.
func (s *Server) pastJob(ctx context.Context, customer ledger.CustomerID, name string) (ledger.Job, error) {
	var someForgotten bool
	var today report.Day
	err := s.node.ReadHere(func(l *ledger.Ledger) { someForgotten, today = l.LastForgotten() != 0, report.DayOf(l.Now()) })
	if err != nil || !someForgotten || name == "" || checkText("job", name) != nil {
		return ledger.Job{}, err
	}
	if s.cfg.Reports == nil {
		return ledger.Job{}, fmt.Errorf("%w: it keeps no index", report.ErrUnavailable)
	}
	total, err := s.cfg.Reports.JobTotal(ctx, customer, name, today)
	if err != nil {
		return ledger.Job{}, err
	}
	return ledger.Job{Charged: ledger.NUSD(total.ChargedNUSD), Leases: uint32(total.Leases)}, nil
}
