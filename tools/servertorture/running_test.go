package servertorture

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/spool"
	"github.com/joulecloud/joule/driver/standby"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// runningHost is a host that runs through a loss of history. It has one member of a pool and short
// tasks, and stops a task when it is told to, as hostd does.
type runningHost struct {
	*host
	ending chan struct{}

	lock  sync.Mutex
	terms *standby.Terms
	all   []*task // the member first
	live  map[wire.LeaseID]*task
}

// task has what a task's records say.
type task struct {
	lease           wire.LeaseID
	alloc           string
	epoch           uint32 // that it last ran under
	active, standby time.Duration
	stopped         bool
}

const recordEvery = 100 * time.Millisecond

func newRunningHost(ctx context.Context, ld *load, dir, name string, allocs *placements, urls []string) (*runningHost, error) {
	plain, err := enrollHost(ctx, ld, dir, name, 0, allocs, urls)
	if err != nil {
		return nil, err
	}
	h := &runningHost{host: plain, ending: make(chan struct{}), terms: standby.New(), live: map[wire.LeaseID]*task{}}
	h.speaker = h
	return h, h.enter()
}

// run has tasks until end is called, and sends their records until ctx ends.
func (h *runningHost) run(ctx context.Context, seed uint64) {
	defer h.leave()
	var tasks sync.WaitGroup
	defer tasks.Wait()
	member := h.start(ctx, true)
	tasks.Go(func() { h.meter(ctx, member, time.Hour) })
	for i := range uint64(tasksPerHost) {
		r := rand.New(rand.NewPCG(seed, i))
		tasks.Go(func() {
			for wait(h.ending, recordEvery) && ctx.Err() == nil {
				h.meter(ctx, h.start(ctx, false), time.Duration(200+r.IntN(1000))*time.Millisecond)
			}
		})
	}
	<-ctx.Done()
}

func (h *runningHost) end() { close(h.ending) }

// start returns a task with a lease, or nil if it was refused.
func (h *runningHost) start(ctx context.Context, pooled bool) *task {
	t := &task{alloc: h.allocs.place(h.name)}
	if pooled {
		h.allocs.pool(t.alloc)
	}
	grant, err := h.open(ctx, t.alloc)
	if err != nil {
		return nil
	}
	h.lock.Lock()
	defer h.lock.Unlock()
	t.lease, t.epoch = grant.Lease, grant.Epoch
	h.all, h.live[t.lease] = append(h.all, t), t
	if pooled {
		h.terms.Join(standby.Member{Lease: t.lease, Epoch: t.epoch, Ready: true}, 0)
	}
	return t
}

// meter spools a task's records until it has run for so long, or is stopped.
func (h *runningHost) meter(ctx context.Context, t *task, length time.Duration) {
	for final := t == nil; !final && ctx.Err() == nil; length -= recordEvery {
		goesOn := wait(h.ending, recordEvery)
		h.lock.Lock()
		final = !goesOn || length <= 0 || t.stopped
		h.advance(t)
		record := wire.Record{Lease: t.lease, Epoch: t.epoch, Known: wire.KnownAll, Final: final,
			Active: wire.Totals{WallMs: uint64(t.active.Milliseconds())}, Standby: wire.Totals{WallMs: uint64(t.standby.Milliseconds())}}
		if final {
			delete(h.live, t.lease)
			h.terms.Leave(t.lease)
		}
		h.lock.Unlock()
		if err := h.records.Put(spool.Update{Lease: t.lease, Record: &record}); err != nil {
			h.ld.fault("host %s: spool: %v", h.name, err)
		}
		h.sessions.Wake()
	}
}

// advance adds one interval to a task's totals, after following its place in the pool; lock is held.
func (h *runningHost) advance(t *task) {
	st := h.terms.State(t.lease)
	switch {
	case st.Quit != 0:
		h.terms.GaveUp(t.lease, st.Quit)
	case st.Until > machine.Boot() && st.Epoch != t.epoch:
		t.epoch, t.active = st.Epoch, 0
	case st.Lease != 0 && (st.Epoch == 0 || t.epoch == 0):
		t.standby += recordEvery
	default:
		t.active += recordEvery
	}
}

func (h *runningHost) granted() (tasks []task) {
	h.lock.Lock()
	defer h.lock.Unlock()
	for _, t := range h.all {
		tasks = append(tasks, *t)
	}
	return tasks
}

func (h *runningHost) member() task {
	if tasks := h.granted(); len(tasks) > 0 {
		return tasks[0]
	}
	return task{}
}

// The methods of session.Host that differ from the plain host's.

func (h *runningHost) Leases() []wire.LeaseID {
	h.lock.Lock()
	defer h.lock.Unlock()
	return slices.Collect(maps.Keys(h.live))
}

func (h *runningHost) Settled(outcomes []session.Outcome) error {
	var acked []spool.Acked
	for _, o := range outcomes {
		acked = append(acked, spool.Acked{Lease: o.Lease, Seq: o.Seq})
	}
	return h.records.Ack(acked...)
}

func (h *runningHost) Stop(lease wire.LeaseID, _ joulev1.StopReason) {
	h.lock.Lock()
	defer h.lock.Unlock()
	if t := h.live[lease]; t != nil {
		t.stopped = true
	}
}

func (h *runningHost) Beat(session, number uint64, at int64) ([]standby.Member, time.Duration) {
	h.lock.Lock()
	defer h.lock.Unlock()
	term := h.terms.Term()
	return h.terms.Send(standby.Beat{Session: session, Number: number, At: at, Term: standby.LocalTerm(term)}), time.Duration(term)
}

func (h *runningHost) Acknowledged(a standby.Ack) {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.terms.ApplyAck(a, machine.Boot())
}

func (h *runningHost) ApplyPlaces(places []standby.Place) {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.terms.ApplyPlaces(places)
}

func (h *runningHost) Ended(session uint64) {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.terms.End(session)
}
