package tenants

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// jobKey names a job among all namespaces.
type jobKey struct{ namespace, id string }

func (k jobKey) String() string { return k.namespace + "/" + k.id }

// idleJob is a job with allocations that hold room which no lease pays for.
type idleJob struct {
	jobKey
	customer string
	allocs   map[string]time.Duration // how long each has been unpaid
	unpaid   admission.Room           // what those reserve
	paid     admission.Room           // what the job's open leases pay for
}

// longest returns how long the job's oldest such allocation has been unpaid.
func (j *idleJob) longest() (d time.Duration) {
	for _, unpaid := range j.allocs {
		d = max(d, unpaid)
	}
	return d
}

// watch is what the last survey found. Every server keeps it, so that `joule status` can ask any of them,
// and a new leader starts no clock again.
type watch struct {
	mu   sync.Mutex
	at   time.Time
	idle []*idleJob // never changed, only replaced

	// unpaid grows while an allocation is unpaid, and shrinks while it is paid. So a lease for a
	// moment now and then doesn't reset it. Only survey uses it.
	unpaid map[string]time.Duration
}

func (w *watch) last() (idle []*idleJob, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.idle, w.at
}

// interval is the shortest time between two surveys.
func (t *Tenants) interval() time.Duration { return min(5*time.Second, t.UnpaidLimit/4) }

// Watch surveys the allocations until ctx ends. Every server runs it.
func (t *Tenants) Watch(ctx context.Context) {
	t.repeat(ctx, "can't look for unpaid allocations", t.survey)
}

// repeat runs round until ctx ends, and logs each new error once. In a large market it pauses longer,
// so that the rounds take a fiftieth of the time at most.
func (t *Tenants) repeat(ctx context.Context, failure string, round func(context.Context) error) {
	logged := ""
	for {
		began := time.Now()
		err := round(ctx)
		if err == nil {
			logged = ""
		} else if ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			t.log.WarnContext(ctx, failure, "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(min(max(t.interval(), 50*time.Since(began)), pauseMax)):
		}
	}
}

// pauseMax bounds the time between two rounds.
const pauseMax = 30 * time.Second

func (t *Tenants) survey(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	allocs, err := t.allocations(ctx, api.AllNamespacesNamespace)
	if err != nil {
		return err
	}
	// Without a leader no lease can open, which is no customer's fault.
	if err := t.ledger.Read(ctx, func(*ledger.Ledger) error { return nil }); err != nil {
		return err
	}
	paid, err := t.paidRoom()
	if err != nil {
		return err
	}
	customers, err := t.customers()
	if err != nil {
		return err
	}
	isHost, err := t.hostNodes(ctx, allocs, paid)
	if err != nil {
		return err
	}

	now := time.Now()
	_, before := t.watch.last()
	passed := min(now.Sub(before), 2*pauseMax) // an outage of the servers counts as a minute
	unpaid := map[string]time.Duration{}
	jobs := map[jobKey]*idleJob{}
	var idle []*idleJob
	for _, a := range allocs {
		c, isCustomer := customers[a.Namespace]
		if !isCustomer {
			continue
		}
		key := jobKey{a.Namespace, a.JobID}
		if jobs[key] == nil {
			jobs[key] = &idleJob{jobKey: key, customer: c.Name, allocs: map[string]time.Duration{}}
		}
		job := jobs[key]
		job.paid = job.paid.Plus(paid[a.ID])
		debt, seen := t.watch.unpaid[a.ID]
		if paid[a.ID].Covers(a.reserved()) || !isHost[a.NodeID] {
			if debt > passed {
				unpaid[a.ID] = debt - passed
			}
			continue
		}
		if seen {
			debt += passed
		}
		unpaid[a.ID] = debt
		if len(job.allocs) == 0 {
			idle = append(idle, job)
		}
		job.allocs[a.ID] = debt
		job.unpaid = job.unpaid.Plus(a.reserved())
	}

	t.watch.unpaid = unpaid
	t.watch.mu.Lock()
	defer t.watch.mu.Unlock()
	t.watch.idle, t.watch.at = idle, now
	return nil
}

// paidRoom returns what the open leases pay for, by allocation.
func (t *Tenants) paidRoom() (map[string]admission.Room, error) {
	paid := map[string]admission.Room{}
	var id ledger.LeaseID
	err := t.scan(func(l *ledger.Ledger) bool {
		next, more := l.NextOpenLease(id)
		if more {
			id = next
			lease, _ := l.Lease(id)
			paid[lease.Alloc] = paid[lease.Alloc].Plus(admission.Room{Tasks: 1, MemoryMiB: int64(lease.Resources.MemoryMiB), GPUs: int64(lease.Resources.GPUs)})
		}
		return more
	})
	return paid, err
}

// hostNodes returns the nodes that are Joule's hosts. An operator's Nomad may have others, whose room isn't
// for rent. If every allocation is paid for, it asks nothing.
func (t *Tenants) hostNodes(ctx context.Context, allocs []allocation, paid map[string]admission.Room) (map[string]bool, error) {
	allPaid := true
	for _, a := range allocs {
		allPaid = allPaid && paid[a.ID].Covers(a.reserved())
	}
	if allPaid {
		return nil, nil
	}
	nodes, _, err := t.nomad.Nodes().List(query(ctx, ""))
	if err != nil {
		return nil, fmt.Errorf("list nodes: %w", err)
	}
	isHost := map[string]bool{}
	for _, n := range nodes {
		driver := n.Drivers[admission.Driver]
		isHost[n.ID] = driver != nil && driver.Attributes[nomad.HostAttribute] != ""
	}
	return isHost, nil
}
