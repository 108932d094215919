package report

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

func jobKey(customer ledger.CustomerID, job string) []byte {
	return append(idKey(tagJob, customer), job...)
}

func jobLeaseKey(customer ledger.CustomerID, job string, id ledger.LeaseID) []byte {
	return binary.BigEndian.AppendUint64(append(jobKey(customer, job), 0), uint64(id))
}

// LeasesOfJob returns, in order, up to limit leases above after that may belong to a customer's job:
// its own, those of its parent, and those of all jobs whose names continue its name with a slash.
func (x *Index) LeasesOfJob(ctx context.Context, customer ledger.CustomerID, job string, after ledger.LeaseID, limit int) (ids []ledger.LeaseID, err error) {
	jobs, under := []string{job}, jobKey(customer, job+"/")
	if parent := nomad.ParentOf(job); parent != "" {
		jobs = append(jobs, parent)
	}
	leaseOf := func(key []byte) ledger.LeaseID { return ledger.LeaseID(binary.BigEndian.Uint64(key[len(key)-8:])) }
	var recent records
	err = x.read(ctx, func(b *batch) { recent = b.records.under(jobKey(customer, jobs[len(jobs)-1])) }, func(t *table) error {
		ids = nil
		for _, name := range jobs {
			prefix, start := append(jobKey(customer, name), 0), jobLeaseKey(customer, name, after+1)
			most := len(ids) + len(recent) + limit // the recent leases come first, though they are the newest
			for key := range recent.then(t, prefix, start) {
				if len(ids) == most {
					break
				}
				ids = append(ids, leaseOf(key))
			}
		}
		for key := range recent.then(t, under, under) {
			if id := leaseOf(key); id > after {
				ids = append(ids, id)
			}
		}
		return nil
	})
	slices.Sort(ids)
	return ids[:min(limit, len(ids))], err
}

// JobTotal returns the sums of a customer's job up to a day, without the runs that have it as their label.
func (x *Index) JobTotal(ctx context.Context, customer ledger.CustomerID, job string, last Day) (Sums, error) {
	_, total, err := x.Report(ctx, Query{Of: Group{Customer: customer, Job: job}, Last: last, exactJob: true})
	return total, err
}
