// Package runwait lets the runs of an unreachable host wait for its return (rule R7). Here, every batch allocation is a run.
//
// Nomad can't take back the loss of an allocation, and a purge loses all those of a node. So the node stays while its
// runs wait. It is drained without a deadline, which keeps new work away and leaves runs alone, and its services are
// stopped so that Nomad replaces them.
package runwait

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/leader/silence"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// DefaultLimit is the default of Waiter.Limit.
const DefaultLimit = 10 * time.Minute

// AsideKey is the key in a drain's metadata by which package nomad knows a node that is set aside.
const AsideKey = "joule_silent_host"

const (
	// earnBack is how many seconds a host must be connected to make up for one that its runs have waited.
	earnBack = 10
	// reconnectWithin is how long the Nomad client of a host that has returned may take to connect.
	reconnectWithin = time.Minute
	// leasesPerRead bounds the work under one hold of the ledger's lock.
	leasesPerRead = 4096
)

// ErrWaiting is the result of Evict while a host's runs wait.
var ErrWaiting = errors.New("the host's runs wait for its return")

// Nodes is the part of nomad.Client that package evict uses.
type Nodes interface {
	Evict(ctx context.Context, host string) (nodes int, err error)
	Reaches(ctx context.Context, host string) (bool, error)
	SetAside(ctx context.Context, host string) (nodes int, err error)
	SetAsides(ctx context.Context) ([]nomad.Aside, error)
	Readmit(ctx context.Context, node string) error
}

// View is the part of nomadstate.Mirror that a Waiter reads.
type View interface {
	Hosts() []*nomad.Node
	Job(nomad.JobID) *nomadstate.Job
	AllocationsOfJob(nomad.JobID) []*nomadstate.Allocation
}

// Ledger is the replicated ledger.
type Ledger interface {
	ReadHere(fn func(*ledger.Ledger)) error
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
}

// Waiter is Nodes with an Evict that waits for runs. It is safe for concurrent use.
// A new leader continues a wait, since every server knows how long a host has been unreachable.
type Waiter struct {
	Nodes
	Limit  time.Duration // of the time that runs wait for one host
	API    *api.Client
	View   View
	Ledger Ledger
	Silent func(host uint32) time.Duration
	// Fitting returns the nodes that have room for a group.
	Fitting func(need *nomad.Need, namespace string) ([]*nomad.Node, error)
	// IsPassed reports whether queued runs take the room that becomes free for a run. It may be nil.
	IsPassed func(context.Context, *nomadstate.Allocation) (bool, error)
	Log      *slog.Logger

	mu    sync.Mutex
	waits map[string]*wait // by host
}

// wait is what a host's outages have cost its runs.
type wait struct {
	mu       sync.Mutex
	used     time.Duration    // of the limit
	last     time.Time        // when the host was last found unreachable
	replaced map[string]bool  // the allocations that were stopped in this outage
	leases   []ledger.LeaseID // of its runs, in this outage; nil: not looked up yet
}

// count adds an outage up to now. Outages add up, so that a host can't keep a run by returning for a moment now and then.
func (w *wait) count(silent time.Duration) (isNew bool) {
	passed := time.Since(w.last)
	w.last = time.Now()
	if passed <= silent {
		w.used += passed
		return false
	}
	connected := passed - silent
	w.used = max(w.used-connected/earnBack, 0) + silent
	w.replaced, w.leases = map[string]bool{}, nil
	return true
}

// host is a host whose node is to be purged.
type host struct {
	nomad.Node
	id             ledger.HostID
	runs, services []*nomadstate.Allocation
	unstarted      []*nomadstate.Allocation // of batch jobs; they have no work to lose
}

// Evict purges a host's node, or returns ErrWaiting. The caller then asks again while the host stays unreachable.
func (w *Waiter) Evict(ctx context.Context, name string) (nodes int, _ error) {
	h, err := w.describe(name)
	if err != nil {
		return 0, err
	}
	if h == nil {
		return w.Nodes.Evict(ctx, name)
	}
	if err := w.spare(ctx, h); err != nil {
		return 0, err
	}
	// The deadlines are set before the purge. Afterwards describe no longer finds the host's runs, so a new leader couldn't
	// make up for it, and the customer would pay for work that is lost.
	leases, err := w.leasesOfRuns(h)
	if err := errors.Join(err, w.endPay(ctx, leases), w.refuseOutage(ctx, h, leases)); err != nil {
		w.Log.WarnContext(ctx, "a lost run may be paid for some minutes of its host's outage", "host", name, "error", err)
	}
	nodes, err = w.purge(ctx, h)
	if err == nil {
		w.forget(name) // its next runs have the whole limit
	}
	return nodes, err
}

func (w *Waiter) purge(ctx context.Context, h *host) (nodes int, _ error) {
	if !h.Aside || len(h.Allocs) == 0 {
		return w.Nodes.Evict(ctx, h.Host)
	}
	_, _, err := w.API.Nodes().Purge(h.ID, query(ctx, "")) // Nodes.Evict skips a node that is set aside
	if err != nil {
		return 0, fmt.Errorf("purge node %s: %w", h.ID, err)
	}
	return 1, nil
}

// Readmit also ends the drain of a node whose runs have waited. It replaces the mark in the drain's metadata, which
// would make a later decision of the operator's look like ours. Nomad allows that only while the drain lasts.
func (w *Waiter) Readmit(ctx context.Context, id string) error {
	node, _, err := w.API.Nodes().Info(id, query(ctx, ""))
	if err != nil {
		return fmt.Errorf("read node %s: %w", id, err)
	}
	drain := &api.DrainOptions{Meta: map[string]string{"message": "joule's servers hear this host again"}}
	isOperators := node.DrainStrategy != nil && node.DrainStrategy.Deadline > 0 // ours have no deadline in the future
	if isOperators {
		drain.DrainSpec = &node.DrainStrategy.DrainSpec
	}
	if _, err := w.API.Nodes().UpdateDrainOpts(id, drain, (&api.WriteOptions{}).WithContext(ctx)); err != nil {
		return fmt.Errorf("end the drain of node %s: %w", id, err)
	}
	if isOperators {
		return nil
	}
	return w.Nodes.Readmit(context.WithoutCancel(ctx), id) // without the mark, no later round would repeat this
}

// describe returns nil for a host without a node. It does so for a directly connected host too, whose client may learn
// that it is ineligible, and would register as such after the purge.
func (w *Waiter) describe(name string) (*host, error) {
	nodes := w.View.Hosts()
	i := slices.IndexFunc(nodes, func(n *nomad.Node) bool { return n.Host == name })
	if i < 0 || nodes[i].Direct {
		return nil, nil
	}
	h := &host{Node: *nodes[i]}
	for id := range h.Jobs {
		job := w.View.Job(id)
		for _, a := range w.View.AllocationsOfJob(id) {
			switch {
			case job == nil, a.NodeID != h.ID, !a.HoldsRoom():
			case job.Type == api.JobTypeService:
				h.services = append(h.services, a)
			case job.Type != api.JobTypeBatch, a.Stopping():
			case a.Started:
				h.runs = append(h.runs, a)
			default:
				h.unstarted = append(h.unstarted, a)
			}
		}
	}
	err := w.Ledger.ReadHere(func(l *ledger.Ledger) {
		row, _ := l.Host(name)
		h.id = row.ID
	})
	return h, err
}

func (w *Waiter) waitOf(name string) *wait {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waits == nil {
		w.waits = map[string]*wait{}
	}
	if w.waits[name] == nil {
		w.waits[name] = &wait{}
	}
	return w.waits[name]
}

func (w *Waiter) forget(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.waits, name)
}

// spare returns ErrWaiting, or a call's error, unless the node is to be purged now.
func (w *Waiter) spare(ctx context.Context, h *host) error {
	if len(h.runs) == 0 || len(h.services) > 0 && !w.canReplaceServices(h) {
		return nil
	}
	state := w.waitOf(h.Host)
	state.mu.Lock()
	defer state.mu.Unlock()
	silent := w.Silent(uint32(h.id))
	if silent < silence.Quiet { // only its Nomad client is missing
		if time.Since(state.last) < reconnectWithin {
			return ErrWaiting
		}
		return nil
	}
	isNew := state.count(silent)
	if state.used >= w.Limit || !w.isWorthWaiting(ctx, h, silent) {
		return nil
	}
	if isNew {
		w.Log.WarnContext(ctx, "a host is unreachable: its runs wait for it, and Nomad replaces its services", "host", h.Host, "runs", len(h.runs))
	}
	err := w.vacate(ctx, h, state)
	if answer, ok := errors.AsType[api.UnexpectedResponseError](err); ok && answer.StatusCode() == http.StatusForbidden {
		w.Log.WarnContext(ctx, `runs can't wait beside services, since the servers' Nomad token lacks "alloc-lifecycle"`, "host", h.Host)
		return nil
	}
	if err == nil && state.leases == nil {
		state.leases, err = w.leasesOfRuns(h)
	}
	if err == nil {
		err = w.endPay(ctx, state.leases) // each time, in case enforce.Orphans had an older view of the node
	}
	return cmp.Or(err, ErrWaiting)
}

// canReplaceServices reports whether replacements start without a purge. They wait for the end of their predecessors,
// unless package hostfront answers for a node that is set aside. A drain or pause of somebody else's must stay as it is.
func (w *Waiter) canReplaceServices(h *host) bool {
	isDirect := func(n *nomad.Node) bool { return n.Direct }
	return (h.Open || h.Aside) && !slices.ContainsFunc(w.View.Hosts(), isDirect)
}

// isWorthWaiting reports whether one of the runs would lose more time than it has waited, or has nowhere to go.
func (w *Waiter) isWorthWaiting(ctx context.Context, h *host, silent time.Duration) bool {
	for _, run := range h.runs {
		worked := time.Since(run.CreateTime) - silent
		if worked > silent {
			return true
		}
	}
	for _, run := range h.runs {
		fits, err := w.fitsElsewhere(ctx, run)
		if err != nil {
			w.Log.WarnContext(ctx, "can't tell whether a run fits on another host, so it waits", "job", run.JobID, "error", err)
		}
		if !fits {
			return true
		}
	}
	return false
}

func (w *Waiter) fitsElsewhere(ctx context.Context, run *nomadstate.Allocation) (bool, error) {
	job, _, err := w.API.Jobs().Info(run.JobID, query(ctx, run.Namespace))
	if err != nil {
		return false, err
	}
	group := job.LookupTaskGroup(run.TaskGroup)
	if group == nil { // a new version has removed it, so it needs no room
		return true, nil
	}
	need, err := nomad.NeedOf(job, group)
	if err != nil {
		return false, err
	}
	nodes, err := w.Fitting(need, run.Namespace)
	hasRoom := slices.ContainsFunc(nodes, func(n *nomad.Node) bool { return n.ID != run.NodeID })
	if hasRoom || err != nil || w.IsPassed == nil {
		return hasRoom, err
	}
	return w.IsPassed(ctx, run)
}

// vacate sets a node aside, and has Nomad replace its services and the runs that haven't started. The drain alone would
// replace services one at a time, and only while their groups are healthy.
func (w *Waiter) vacate(ctx context.Context, h *host, state *wait) error {
	// The drain comes before the stops. Nomad still takes the node for ready, and could otherwise place the replacements on
	// it.
	if h.Open {
		drain := &api.DrainOptions{
			DrainSpec: &api.DrainSpec{IgnoreSystemJobs: true},
			Meta:      map[string]string{"message": "joule's servers don't hear this host, and its runs wait for it", AsideKey: h.Host},
		}
		if _, err := w.API.Nodes().UpdateDrainOpts(h.ID, drain, (&api.WriteOptions{}).WithContext(ctx)); err != nil {
			return fmt.Errorf("drain node %s: %w", h.ID, err)
		}
		h.Aside = true
	}
	if !w.canReplaceServices(h) { // it has none
		return nil
	}
	var errs []error
	for _, a := range slices.Concat(h.services, h.unstarted) {
		if state.replaced[a.ID] {
			continue
		}
		// An allocation that is stopping already changes too, which makes its successor's client ask about it again.
		_, err := w.API.Allocations().Stop(&api.Allocation{ID: a.ID}, query(ctx, a.Namespace))
		state.replaced[a.ID] = err == nil
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// endPay gives the leases of a host's runs a deadline of now, since their further work is lost if they are given up.
// If the host returns in time, enforce.Orphans lifts the deadlines, and the next records are paid in full.
func (w *Waiter) endPay(ctx context.Context, leases []ledger.LeaseID) error {
	var paid []ledger.LeaseID
	err := w.Ledger.ReadHere(func(l *ledger.Ledger) {
		for _, id := range leases {
			if lease, _ := l.Lease(id); lease.Deadline == 0 && lease.Reason == ledger.CloseNone {
				paid = append(paid, id)
			}
		}
	})
	errs := []error{err}
	for _, id := range paid {
		_, err := w.Ledger.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: &ledger.SetLeaseDeadline{Lease: id, Ms: 1}})
		errs = append(errs, err) // the ledger refuses it only if the lease has ended
	}
	return errors.Join(errs...)
}

// refuseOutage moves the deadlines of runs that are given up back to their host's last heartbeat. endPay can come minutes
// after that, because no host is evicted at once if many fall silent together.
func (w *Waiter) refuseOutage(ctx context.Context, h *host, leases []ledger.LeaseID) (err error) {
	for _, id := range leases {
		backdate := &ledger.BackdateLeaseDeadline{Lease: id, AgoMs: uint64(w.Silent(uint32(h.id)).Milliseconds())}
		_, failure := w.Ledger.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: backdate})
		err = errors.Join(err, failure) // during an upgrade, older servers don't know the command
	}
	return err
}

// leasesOfRuns returns the open leases of a host's runs.
func (w *Waiter) leasesOfRuns(h *host) (found []ledger.LeaseID, err error) {
	for id, more := ledger.LeaseID(0), len(h.runs) > 0; more && err == nil; {
		err = w.Ledger.ReadHere(func(l *ledger.Ledger) {
			for range leasesPerRead {
				id, more = l.NextOpenLease(id)
				if !more {
					break
				}
				if at, _ := l.Place(id); at.Host != h.id {
					continue
				}
				lease, _ := l.Lease(id)
				if slices.ContainsFunc(h.runs, func(a *nomadstate.Allocation) bool { return a.ID == lease.Alloc }) {
					found = append(found, id)
				}
			}
		})
	}
	return found, err
}

func query(ctx context.Context, namespace string) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
}
