package hostd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

const (
	// An epoch that is new to a member is said every so often, until a majority has
	// acknowledged it, but not for longer than a while.
	hurryEvery = 10 * time.Millisecond
	hurryFor   = 2 * time.Second

	slotWait  = 30 * time.Second       // for a majority to let a fenced task run
	placeSoon = 100 * time.Millisecond // to the next try of what couldn't be done
	placeIdle = time.Hour              // without news
)

// member is what a task of a pool has besides.
type member struct {
	news   chan struct{} // its place may have changed, or the task
	term   *shim.Term    // nil: the task may run past its term
	active atomic.Uint32 // the epoch of the slot that it has; 0: it stands by
	past   atomic.Uint32 // the last epoch that it gives up, or has given up

	free chan struct{} // closed once it may end: nobody waits for its slot

	unwanted   atomic.Bool  // Nomad is to stop its allocation
	trialUntil atomic.Int64 // ns of CLOCK_BOOTTIME
	drainUntil atomic.Int64 // the same; 0: it doesn't drain
	drainMu    sync.Mutex   // keeps a move from ending the drain of a stop
	stopping   atomic.Bool  // Nomad has asked for its stop
	makesWay   atomic.Bool  // makeWay is at work

	slotless slotless
	claims   uint32    // what follow saw last
	since    time.Time // it claims that
}

func newMember() *member {
	return &member{news: make(chan struct{}, 1), free: make(chan struct{})}
}

func (m *member) nudge() {
	if m == nil {
		return
	}
	select {
	case m.news <- struct{}{}:
	default:
	}
}

// enroll has heartbeats name the task as a member. Its lease is on disk.
func (t *task) enroll(p container.Proc) error {
	rec := t.record()
	if !rec.Member {
		return nil
	}
	m := newMember()
	m.past.Store(rec.GivenUp)
	said := standby.Member{Lease: rec.Grant.Lease, Epoch: rec.Grant.Epoch, GivenUp: rec.GivenUp, Ready: rec.Ready,
		Starting: !rec.Ready && !rec.WasReady, Draining: rec.DrainUntil != 0, DrainsFirst: t.strict && t.service != nil}
	m.drainUntil.Store(rec.DrainUntil)
	m.stopping.Store(rec.Stopping)
	t.meterMu.Lock()
	if t.meter.State != meter.Idle {
		said.Epoch = t.meter.Epoch
	}
	if t.meter.State == meter.Active && t.meter.Epoch > rec.GivenUp { // else it is overtime
		m.active.Store(t.meter.Epoch)
	}
	said.Leaving = rec.Stopping && (!t.strict || m.active.Load() == 0)
	t.meterMu.Unlock()
	if said.Epoch <= said.GivenUp {
		said.Epoch = 0
	}
	until := int64(0)
	if rec.Request.Pool.Strict() {
		term, err := shim.OpenTerm(t.dir)
		if err != nil {
			return err
		}
		m.term = term
		if until = term.Until(); said.Epoch == 0 && until != 0 {
			if err := term.Set(0); err != nil {
				return err
			}
		}
	}
	t.member.Store(m)
	if p != nil {
		if _, err := p.Exit(); !errors.Is(err, shim.ErrRunning) {
			return nil // it has no place any more
		}
	}
	t.d.terms.join(m, said, until)
	t.d.sessions.Beat()
	return nil
}

// report changes what heartbeats say of the task, and sends one if that is news.
func (t *task) report(change func(*standby.Member)) {
	if t.d.terms.say(t.lease(), change) {
		t.d.sessions.Beat()
	}
}

// extend lets the shim know how long the task may run.
func (m *member) extend(until int64) {
	// Where it can't be stored the task is frozen before its time.
	_ = m.term.Set(until)
}

// errLapsed is why a fenced task wasn't thawed: what is written before took longer than its
// term, or hostd stood still meanwhile. Another may have the slot by now.
var errLapsed = errors.New("the task's term has ended")

func (m *member) lapsed() bool {
	if m == nil || m.term == nil {
		return false
	}
	until := m.term.Until()
	return until != 0 && until <= machine.Boot()
}

// errNoMajority is why a fenced task didn't start. Another try may find one.
var errNoMajority = errors.New("pool.fence is \"strict\", and no majority of the settlement servers has acknowledged the task's slot")

// awaitSlot returns once the command of a fenced task may run: a majority has acknowledged
// its epoch, or it is to stand by.
func (t *task) awaitSlot(ctx context.Context) error {
	m := t.member.Load()
	if m == nil || m.term == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, t.d.around.slotWait)
	defer cancel()
	for {
		st := t.d.terms.state(t.lease())
		if epoch := max(st.Quit, st.Asked); epoch != 0 {
			if err := t.renounce(epoch); err != nil {
				return err
			}
			continue
		}
		if st.Epoch == 0 || st.MayRun > machine.Boot() {
			return m.term.Set(st.MayRun)
		}
		if t.d.sessions.WithoutPools() { // which wasn't known when it was enrolled
			return t.withdraw(m)
		}
		t.d.sessions.Beat()
		select {
		case <-m.news:
		case <-time.After(hurryEvery):
		case <-ctx.Done():
			if why := givenUp(ctx); why != nil {
				return why
			}
			return fmt.Errorf("%w within %v", errNoMajority, t.d.around.slotWait)
		}
	}
}

// withdraw has a task run for itself.
func (t *task) withdraw(m *member) error {
	if err := t.saveBy(func(r *record) { r.Member = false }, statefile.Put); err != nil {
		return err
	}
	t.member.Store(nil)
	t.d.terms.leave(t.lease())
	return m.term.Set(0)
}

// follow has the task do what its place in the pool says, until it has ended.
func (t *task) follow(p container.Proc) {
	m := t.member.Load()
	if epoch := m.active.Load(); epoch != 0 {
		t.tellSlot(epoch)
	}
	ended, began := p.Ended(), machine.Boot()
	for {
		timer := time.NewTimer(min(t.tendStart(m, began), t.tendDrain(m), t.place(p, m), t.tendOvertime(p, m)))
		select {
		case <-m.news:
		case <-timer.C:
		case <-ended:
			timer.Stop()
			// Another can have its slot before what it used is settled.
			t.report(func(m *standby.Member) { m.Ready, m.Ended = false, true })
			return
		case <-t.d.ctx.Done():
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

// place does what the task's place asks for now, and returns when to look again where
// nothing is heard until then.
func (t *task) place(p container.Proc, m *member) time.Duration {
	st, now := t.d.terms.state(t.lease()), machine.Boot()
	if st.Epoch != m.claims {
		m.claims, m.since = st.Epoch, time.Now()
	}
	if st.Free {
		m.setFree()
	}
	left := time.Duration(st.MayRun - now)
	var err error
	if m.term != nil {
		err = t.countShims(p, m)
	}
	switch {
	case err != nil:
	case st.Quit != 0:
		if err = t.leaveSlot(p, m, &st); err == nil {
			return 0
		}
	case st.Epoch == 0:
		if !st.Ready || st.Leaving || st.Trial || st.Draining || t.stands() {
			return placeIdle
		}
		if err = t.standStill(p); err == nil {
			t.tell("Standing by")
		}
	case st.Until > now:
		err = t.takeSlot(p, m, &st)
	case m.active.Load() != st.Epoch && time.Since(m.since) < hurryFor:
		t.d.sessions.Beat()
		return hurryEvery
	}
	if err == nil && m.term != nil && m.active.Load() != 0 && !t.stands() {
		if left > 0 {
			return left
		}
		t.log.Warn("no majority of the settlement servers is heard: the task stands still until its term goes on", "lease", t.lease(), "epoch", st.Epoch)
		err = t.freezeFor(t.d.ctx, 0)
	}
	switch {
	case errors.Is(err, errLapsed):
		return 0
	case err != nil:
		if t.hasExited() {
			return placeIdle
		}
		t.log.Error("task can't follow its place in the pool, will try again", "lease", t.lease(), "error", err)
		return placeSoon
	}
	return placeIdle
}

func (m *member) setFree() {
	select {
	case <-m.free:
	default:
		close(m.free)
	}
}
