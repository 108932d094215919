package hostd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

const (
	// A member claims a new epoch in an extra heartbeat every claimEvery, until a majority has
	// acknowledged it or claimFor has passed.
	claimEvery = 10 * time.Millisecond
	claimFor   = 2 * time.Second

	slotWait       = 30 * time.Second       // for a majority to let a fenced task run
	reconcileRetry = 100 * time.Millisecond // wait after a failure
	reconcileIdle  = time.Hour              // wait when there is nothing to do
)

// member is the additional state of a task that belongs to a pool.
type member struct {
	changed chan struct{} // signals that its place or the task may have changed
	term    *shim.Term    // nil: the task may run past its term
	active  atomic.Uint32 // the epoch of the slot that it has; 0: it stands by
	past    atomic.Uint32 // the last epoch that it gives up, or has given up

	free chan struct{} // closed once it may end: nobody waits for its slot

	unwanted      atomic.Bool  // Nomad is to stop its allocation
	trialUntil    atomic.Int64 // ns of CLOCK_BOOTTIME
	drainUntil    atomic.Int64 // the same; 0: it doesn't drain
	drainMu       sync.Mutex   // keeps a move from ending the drain of a stop
	stopping      atomic.Bool  // Nomad has asked for its stop
	preparingStop atomic.Bool  // prepareStop is running

	promoted      atomic.Bool // see record.Promoted
	promotion     chan error  // gets the result of the on_promote command that runs; nil: none does
	promotedAfter uint32      // past, when that command began
	shownMemo     uint64      // the version that the task can read

	slotless  slotless
	claimed   uint32    // the epoch that reconcileSlot saw last
	claimedAt time.Time // when it first saw that epoch
}

func newMember() *member {
	return &member{changed: make(chan struct{}, 1), free: make(chan struct{})}
}

func (m *member) wake() {
	if m == nil {
		return
	}
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// enroll registers the task as a pool member, so that heartbeats include it. Its lease must be on disk, because the servers
// may give it a slot at once. The next hostd would otherwise roll back the start of a task that holds a slot.
func (t *task) enroll(p container.Proc) error {
	rec := t.record()
	if !rec.Member {
		return nil
	}
	m := newMember()
	m.past.Store(rec.GivenUp)
	state := standby.Member{Lease: rec.Grant.Lease, Epoch: rec.Grant.Epoch, GivenUp: rec.GivenUp, Ready: rec.Ready, Memo: rec.Memo,
		Starting: !rec.Ready && !rec.WasReady, Draining: rec.DrainUntil != 0, DrainsFirst: t.strict && t.drains()}
	m.promoted.Store(rec.Promoted)
	m.drainUntil.Store(rec.DrainUntil)
	m.stopping.Store(rec.Stopping)
	t.meterMu.Lock()
	if t.meter.State != meter.Idle {
		state.Epoch = t.meter.Epoch
	}
	if t.meter.State == meter.Active && t.meter.Epoch > rec.GivenUp { // else it is overtime
		m.active.Store(t.meter.Epoch)
	}
	state.Leaving = rec.Stopping && (!t.strict || m.active.Load() == 0) || t.deposed(rec.GivenUp)
	t.meterMu.Unlock()
	// An epoch that was given up is never claimed again. The servers have activated its successor without waiting for a slot
	// lease to expire, so two tasks would run in one slot.
	if state.Epoch <= state.GivenUp {
		state.Epoch = 0
	}
	until := int64(0)
	if rec.Request.Pool.Strict() {
		term, err := shim.OpenTerm(t.dir)
		if err != nil {
			return err
		}
		m.term = term
		// The slot lease of the previous hostd still holds. Without it, every restart of hostd would freeze the fenced tasks
		// until a majority has answered.
		until = term.Until()
		if state.Epoch == 0 && until != 0 {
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
	t.d.terms.join(m, state, until)
	t.d.sessions.Beat()
	return nil
}

// report updates the member's state for heartbeats, and sends one at once if it has
// changed.
func (t *task) report(change func(*standby.Member)) {
	if t.d.terms.update(t.lease(), change) {
		t.d.sessions.Beat()
	}
}

// extend lets the shim know how long the task may run.
func (m *member) extend(until int64) {
	// A failure is safe: the shim keeps the earlier end, and freezes the task too soon, never too late.
	_ = m.term.Set(until)
}

// errLapsed means that a fenced task wasn't thawed because its term ended first: the writes
// before the thaw took too long, or hostd was paused. Another member may have the slot by
// now.
var errLapsed = errors.New("the task's term has ended")

func (m *member) lapsed() bool {
	if m == nil || m.term == nil {
		return false
	}
	until := m.term.Until()
	return until != 0 && until <= machine.Boot()
}

// errNoMajority means that a fenced task didn't start for lack of a majority. A retry may
// succeed.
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
		// The shim learns the slot lease's end before the command starts. Otherwise a hostd that hangs right after the start
		// would leave the task running without a fence (rule T1).
		if st.Epoch == 0 || st.MayRun > machine.Boot() {
			return m.term.Set(st.MayRun)
		}
		if t.d.sessions.WithoutPools() { // which wasn't known when it was enrolled
			return t.unenroll(m)
		}
		t.d.sessions.Beat()
		select {
		case <-m.changed:
		case <-time.After(claimEvery):
		case <-ctx.Done():
			if why := givenUp(ctx); why != nil {
				return why
			}
			return fmt.Errorf("%w within %v", errNoMajority, t.d.around.slotWait)
		}
	}
}

// unenroll ends the task's pool membership, so that it runs as an ordinary task.
func (t *task) unenroll(m *member) error {
	if err := t.saveBy(func(r *record) { r.Member = false }, statefile.Put); err != nil {
		return err
	}
	t.member.Store(nil)
	t.d.terms.leave(t.lease())
	return m.term.Set(0)
}

// reconcileLoop keeps a member's task in step with its place in the pool, until the task or
// hostd ends.
func (t *task) reconcileLoop(p container.Proc) {
	m := t.member.Load()
	if epoch := m.active.Load(); epoch != 0 {
		t.notifyActive(epoch)
	}
	ended, began := p.Ended(), machine.Boot()
	for {
		timer := time.NewTimer(min(t.reconcileStart(m, began), t.reconcileDrain(m), t.reconcileSlot(p, m), t.reconcilePromotion(p, m), t.reconcileOvertime(p, m)))
		select {
		case <-m.changed:
		case <-timer.C:
		case <-ended:
			timer.Stop()
			// Another member can take the slot before this one's usage is settled.
			t.report(func(m *standby.Member) { m.Ready, m.Ended = false, true })
			return
		case <-t.d.ctx.Done():
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

// reconcileSlot takes or gives up a slot, and freezes or thaws the task, as its place in
// the pool requires. It returns when to call it again if nothing changes.
func (t *task) reconcileSlot(p container.Proc, m *member) time.Duration {
	st, now := t.d.terms.state(t.lease()), machine.Boot()
	if st.Epoch != m.claimed {
		m.claimed, m.claimedAt = st.Epoch, time.Now()
	}
	if st.Free {
		m.setFree()
	}
	left := time.Duration(st.MayRun - now)
	err := t.showMemo(st.Memo) // before the task learns of a slot
	// A freeze by the shim is counted before anything is decided. takeSlot would otherwise take the task for running, and
	// never thaw it.
	if err == nil && m.term != nil {
		err = t.countShims(p, m)
	}
	switch {
	case err != nil:
	case st.Quit != 0:
		if err = t.leaveSlot(p, m, &st); err == nil {
			return 0
		}
	case t.deposed(st.GivenUp):
		t.stopSoon("it has lost its slot, and restarts as a standby")
	case st.Epoch == 0 && t.frozenBeforeReady(p, m, &st):
		t.stopSoon("it was frozen before it was ready, and has lost its slot")
	case st.Epoch == 0:
		if t.pool.RunningStandbys() || !st.Ready || st.Leaving || st.Trial || st.Draining || t.isFrozen() {
			return reconcileIdle
		}
		if err = t.freezeStandby(p); err == nil {
			t.notify(hostapi.EventStandby.Text(""))
		}
	case st.Until > now:
		err = t.takeSlot(p, m, &st)
	case m.active.Load() != st.Epoch && time.Since(m.claimedAt) < claimFor:
		t.d.sessions.Beat()
		return claimEvery
	}
	if err == nil && m.term != nil && m.active.Load() != 0 && !t.isFrozen() {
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
			return reconcileIdle
		}
		t.log.Error("task can't follow its place in the pool, will try again", "lease", t.lease(), "error", err)
		return reconcileRetry
	}
	return reconcileIdle
}

func (m *member) setFree() {
	select {
	case <-m.free:
	default:
		close(m.free)
	}
}
