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

// watch is what the last survey found. Every server keeps it, so that `joule status` can ask any of them,
// and a new leader starts no clock again.
type watch struct {
	mu   sync.Mutex
	at   time.Time
	idle []*idleJob // never changed, only replaced

	clocks clocks // only survey uses them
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
	suppliers, err := t.suppliersOfNodes(ctx, allocs, paid)
	if err != nil {
		return err
	}

	now := time.Now()
	_, before := t.watch.last()
	passed := min(now.Sub(before), 2*pauseMax) // an outage of the servers counts as a minute
	idle := t.watch.clocks.advance(passed, market{allocs, paid, customers, suppliers})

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

// suppliersOfNodes returns the suppliers of Joule's hosts. An operator's Nomad may have other nodes, whose room
// isn't for rent. If every allocation is paid for, it asks nothing.
func (t *Tenants) suppliersOfNodes(ctx context.Context, allocs []allocation, paid map[string]admission.Room) (map[string]string, error) {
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
	suppliers := map[string]string{}
	for _, n := range nodes {
		if driver := n.Drivers[admission.Driver]; driver != nil && driver.Attributes[nomad.HostAttribute] != "" {
			suppliers[n.ID] = driver.Attributes["driver.joule.supplier"]
		}
	}
	return suppliers, nil
}
