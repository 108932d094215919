package server

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/report"
)

// period is the time of a customer's bill.
type period struct {
	customer      ledger.CustomerID
	from, to      ledger.Time
	before, last  ledger.LeaseID // the last leases that were opened before from, and before to
	lastForgotten ledger.LeaseID
}

// upToLast cuts off the leases that were opened after the period.
func (p *period) upToLast(ids []ledger.LeaseID) []ledger.LeaseID {
	within, _ := slices.BinarySearch(ids, p.last+1)
	return ids[:within]
}

// periodCandidates lists the leases that may be on a customer's bill for a period: the earlier
// ones that have entries in it, then those that were opened in it.
func (s *Server) periodCandidates(p period) leaseList {
	return leaseList{history: func(ctx context.Context, after ledger.LeaseID) ([]ledger.LeaseID, error) {
		for after < p.before {
			ids, err := s.history.LeasesActive(ctx, p.from, p.to, after, p.before+1, leasesPerRead)
			if err != nil {
				return nil, err
			}
			if len(ids) == 0 {
				break
			}
			after = ids[len(ids)-1]
			ids, err = s.withoutOthersPast(ctx, p, ids)
			if err != nil || len(ids) > 0 {
				return ids, err
			}
		}
		ids, err := s.history.LeasesOfCustomer(ctx, p.customer, max(after, p.before), leasesPerRead)
		return p.upToLast(ids), err
	}}
}

// withoutOthersPast drops other customers' forgotten leases by the journal's index, so that their
// blocks needn't be read.
func (s *Server) withoutOthersPast(ctx context.Context, p period, ids []ledger.LeaseID) (left []ledger.LeaseID, err error) {
	var own []ledger.LeaseID
	complete := false // own reaches to the customer's last lease
	for _, id := range ids {
		if id <= p.lastForgotten && !complete && (len(own) == 0 || own[len(own)-1] < id) {
			if own, err = s.history.LeasesOfCustomer(ctx, p.customer, id-1, leasesPerRead); err != nil {
				return nil, err
			}
			complete = len(own) < leasesPerRead
		}
		if _, found := slices.BinarySearch(own, id); found || id > p.lastForgotten {
			left = append(left, id)
		}
	}
	return left, nil
}

// jobCandidates is periodCandidates for one job, of which the ledger may have forgotten leases. It
// falls back on all of the customer's leases while the index of reports is unavailable.
func (s *Server) jobCandidates(p period, job string) leaseList {
	indexed := s.cfg.Reports != nil
	return leaseList{history: func(ctx context.Context, after ledger.LeaseID) ([]ledger.LeaseID, error) {
		for indexed {
			ids, err := s.cfg.Reports.LeasesOfJob(ctx, p.customer, job, after, leasesPerRead)
			if errors.Is(err, report.ErrUnavailable) {
				indexed = false
				break
			}
			ids = p.upToLast(ids)
			if err != nil || len(ids) == 0 || ids[0] > p.before {
				return ids, err
			}
			after = ids[len(ids)-1]
			active, err := s.history.LeasesActive(ctx, p.from, p.to, ids[0]-1, min(after, p.before)+1, math.MaxInt)
			ids = slices.DeleteFunc(ids, func(id ledger.LeaseID) bool {
				_, found := slices.BinarySearch(active, id)
				return id <= p.before && !found
			})
			if err != nil || len(ids) > 0 {
				return ids, err
			}
		}
		return s.periodCandidates(p).history(ctx, after)
	}}
}
