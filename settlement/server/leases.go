package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// leasesPerRead bounds how many leases are looked at while commands wait.
const leasesPerRead = 8192

// leaseList yields candidate lease ids above a given one, in order and in batches; an empty
// batch is the end. They come from the journal or from the ledger, whichever function is
// set.
type leaseList struct {
	history func(ctx context.Context, after ledger.LeaseID) ([]ledger.LeaseID, error)
	ledger  func(l *ledger.Ledger, after ledger.LeaseID) []ledger.LeaseID
	// skip rules a candidate that the ledger has out before its whole lease is read; nil: none.
	skip func(*ledger.Ledger, ledger.LeaseID) bool
}

// leases returns the first leases of a list that want accepts, and whether there are more.
// It releases the ledger's lock between batches.
func (s *Server) leases(ctx context.Context, list leaseList, after ledger.LeaseID, limit int, want func(*ledger.Lease) bool) (page []ledger.Lease, more bool, err error) {
	var ids []ledger.LeaseID // that are yet to be looked at
	for len(page) <= limit {
		if len(ids) == 0 && list.history != nil {
			if ids, err = list.history(ctx, after); err != nil {
				return nil, false, fmt.Errorf("list leases from the journal: %w", err)
			}
			if len(ids) == 0 {
				return page, false, nil
			}
		}
		var forgotten []ledger.LeaseID
		began, kept := after, len(page)
		err = s.part(ctx, func(l *ledger.Ledger) error {
			if len(ids) == 0 {
				ids = list.ledger(l, after)
			}
			for len(ids) > 0 && len(page) <= limit && len(forgotten) < recallBatch {
				after, ids = ids[0], ids[1:]
				if l.Forgotten(after) {
					forgotten = append(forgotten, after)
				} else if list.skip == nil || !list.skip(l, after) {
					if v, ok := l.Lease(after); ok && want(&v) {
						page = append(page, v)
					}
				}
			}
			return nil
		})
		if err != nil || after == began {
			return page, false, err
		}
		past, err := s.pastLeases(ctx, forgotten)
		if err != nil {
			return nil, false, err
		}
		page = append(page, slices.DeleteFunc(past, func(v ledger.Lease) bool { return !want(&v) })...)
		if len(forgotten) > 0 {
			slices.SortFunc(page[kept:], func(a, b ledger.Lease) int { return cmp.Compare(a.ID, b.ID) })
		}
	}
	return page[:limit], true, nil
}

// ListLeases implements SettlementServiceHandler.
func (s *Server) ListLeases(ctx context.Context, r *joulev1.ListLeasesRequest) (*joulev1.ListLeasesResponse, error) {
	limit, err := pageSize(r.PageSize)
	if err != nil {
		return nil, err
	}
	var f leaseFilter
	err = s.node.Read(ctx, func(l *ledger.Ledger) (err error) {
		f, err = newLeaseFilter(l, r)
		return err
	})
	if err != nil {
		return nil, err
	}
	page, more, err := s.leases(ctx, f.list(s.history), ledger.LeaseID(r.AfterId), limit, f.matches)
	if err != nil {
		return nil, err
	}
	out := &joulev1.ListLeasesResponse{More: more}
	err = s.node.Read(ctx, func(l *ledger.Ledger) error {
		for i := range page {
			out.Leases = append(out.Leases, names{l}.lease(&page[i]))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, s.addOldRates(ctx, out.Leases)
}

// leaseFilter says which leases are listed; zero values filter nothing.
type leaseFilter struct {
	customer ledger.CustomerID
	supplier ledger.SupplierID
	host     ledger.HostID
	hosts    []ledger.HostID // the host, or all of the supplier's
	open     bool
}

// newLeaseFilter refuses names that do not exist: an empty list would look like
// "none yet".
func newLeaseFilter(l *ledger.Ledger, r *joulev1.ListLeasesRequest) (leaseFilter, error) {
	f := leaseFilter{open: r.OpenOnly}
	if r.Customer != "" {
		c, ok := l.Customer(r.Customer)
		if !ok {
			return f, notFound("customer %q", r.Customer)
		}
		f.customer = c.ID
	}
	if r.Supplier != "" {
		s, ok := l.Supplier(r.Supplier)
		if !ok {
			return f, notFound("supplier %q", r.Supplier)
		}
		f.supplier = s.ID
		f.hosts = hostsOf(l, s.ID)
	}
	if r.Host != "" {
		h, ok := l.Host(r.Host)
		if !ok {
			return f, notFound("host %q", r.Host)
		}
		f.host, f.hosts = h.ID, []ledger.HostID{h.ID}
	}
	return f, nil
}

// hostsOf returns all of a supplier's hosts, also the retired ones.
func hostsOf(l *ledger.Ledger, supplier ledger.SupplierID) (hosts []ledger.HostID) {
	for id := ledger.HostID(1); id <= l.HostCount(); id++ {
		if h, _ := l.HostByID(id); h.Supplier == supplier {
			hosts = append(hosts, id)
		}
	}
	return hosts
}

func (f *leaseFilter) matches(v *ledger.Lease) bool {
	return (f.customer == 0 || v.Customer == f.customer) && (f.supplier == 0 || v.Supplier == f.supplier) &&
		(f.host == 0 || v.Host == f.host) && (!f.open || v.Reason == ledger.CloseNone)
}

// list returns the index with the fewest candidates for the filter.
func (f *leaseFilter) list(h History) leaseList {
	switch {
	case f.open:
		return leaseList{ledger: openLeases}
	case f.host != 0 || f.supplier != 0:
		return leaseList{history: func(ctx context.Context, after ledger.LeaseID) ([]ledger.LeaseID, error) {
			return h.LeasesOfHosts(ctx, f.hosts, after, leasesPerRead)
		}}
	case f.customer != 0:
		return ofCustomer(h, f.customer)
	}
	return leaseList{ledger: allLeases}
}

func ofCustomer(h History, c ledger.CustomerID) leaseList {
	return leaseList{history: func(ctx context.Context, after ledger.LeaseID) ([]ledger.LeaseID, error) {
		return h.LeasesOfCustomer(ctx, c, after, leasesPerRead)
	}}
}

func openLeases(l *ledger.Ledger, after ledger.LeaseID) (ids []ledger.LeaseID) {
	for id, ok := l.NextOpenLease(after); ok && len(ids) < leasesPerRead; id, ok = l.NextOpenLease(id) {
		ids = append(ids, id)
	}
	return ids
}

func allLeases(l *ledger.Ledger, after ledger.LeaseID) (ids []ledger.LeaseID) {
	for id := l.NextLease(after); after < id && id <= l.LeaseCount() && len(ids) < leasesPerRead; id = l.NextLease(id) {
		ids = append(ids, id)
	}
	return ids
}

// ofJobs lists the leases of a job, and of its runs. Earlier releases had a job of
// its own for each run.
func ofJobs(customer ledger.CustomerID, job string) leaseList {
	return leaseList{ledger: func(l *ledger.Ledger, after ledger.LeaseID) (ids []ledger.LeaseID) {
		jobs := []string{job}
		if parent := nomad.ParentOf(job); parent != "" {
			jobs = append(jobs, parent)
		}
		for _, name := range l.JobsUnder(customer, job) {
			if nomad.ParentOf(name) == job || nomad.HasLabel(name, job) {
				jobs = append(jobs, name)
			}
		}
		for _, name := range jobs {
			ids = append(ids, l.LeasesOfJob(customer, name, after, leasesPerRead)...)
		}
		slices.Sort(ids)
		return ids[:min(leasesPerRead, len(ids))]
	}}
}
