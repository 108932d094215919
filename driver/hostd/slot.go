package hostd

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/standby"
)

// takeSlot runs the task under its claimed epoch, which a majority has acknowledged, and
// thaws it if necessary. It does nothing if the task already runs under that epoch.
func (t *task) takeSlot(p container.Proc, m *member, st *standby.State) error {
	before := m.active.Load()
	if before == st.Epoch && !t.isFrozen() {
		return nil
	}
	if m.term != nil {
		// The shim gets the new slot lease before the thaw. It would freeze the task again at once for an expired one, and
		// never without one.
		if err := errors.Join(m.term.Set(st.MayRun), m.term.Thawed()); err != nil {
			return err
		}
	}
	// The task reads its epoch from this file. If it were thawed first, it would act under the old epoch, or as a standby.
	if err := container.WriteSlotFile(t.dir, st.Epoch); err != nil {
		return err
	}
	renewed := t.lastEpoch() == st.Epoch // its term had lapsed
	if t.isFrozen() {
		if err := t.thaw(st.Epoch); err != nil {
			return err
		}
		t.signalPromotion(p)
	} else if err := t.meterAsActive(p, st.Epoch); err != nil {
		return err
	} else if before == 0 && t.pool.RunningStandbys() {
		t.signalPromotion(p)
	}
	if renewed {
		t.notify("Its term goes on: it runs again")
	} else {
		t.notifyActive(st.Epoch)
	}
	return nil
}

func (t *task) notifyActive(epoch uint32) {
	t.notify(hostapi.EventSlotTaken.Text(fmt.Sprintf("took slot under epoch %d", epoch)))
}

func (t *task) lastEpoch() uint32 {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	return t.meter.Epoch
}

// signalPromotion sends the job's on_promote signal, if any, to a task that was thawed, or
// got a slot as a running standby.
func (t *task) signalPromotion(p container.Proc) {
	name := t.record().Request.Pool.OnPromote
	if name == "" || t.pool.PromoteCommand() != nil {
		return
	}
	sig, err := container.ParseSignal(name)
	if err == nil {
		err = p.Signal(sig)
	}
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		t.log.Error("task can't be signalled that it runs again", "signal", name, "error", err)
	}
}

// meterAsActive bills a running task as active under epoch from now on. It is for tasks
// that need no thaw, such as one that got a slot before it was ready, or whose epoch
// changes.
func (t *task) meterAsActive(p container.Proc, epoch uint32) error {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	r := t.readingAt(p, machine.Mono())
	if err := t.meter.Checkpoint(r); err != nil {
		return err
	}
	if err := t.endEpoch(); err != nil {
		return err
	}
	if err := t.intend(&turn{To: meter.Active, Epoch: epoch, MonoNs: r.MonoNs, MeterOnly: true}); err != nil {
		return err
	}
	if t.meter.State == meter.Active {
		if err := t.meter.Freeze(r); err != nil {
			return err
		}
	}
	return t.turned(t.meter.Thaw(r, epoch))
}

// endEpoch spools the usage of the current epoch. The next epoch's active totals begin at zero, so whatever isn't recorded
// now is never paid. The caller holds meterMu.
func (t *task) endEpoch() error {
	if t.meter.State != meter.Active && !t.behind {
		return nil
	}
	u, err := t.update(false)
	if err == nil {
		err = t.d.spool.Put(u)
	}
	t.behind = err != nil
	return err
}

// leaveSlot gives up the task's epoch permanently and freezes the task. The task keeps running if it is about to be stopped,
// has requests to finish, or isn't ready: frozen, it could never become ready.
func (t *task) leaveSlot(p container.Proc, m *member, st *standby.State) error {
	// A fenced task that is no longer ready could touch its successor's data, so it is
	// restarted.
	ends := m.term != nil && !st.Ready && t.record().WasReady
	drains := t.service != nil && m.term == nil && m.active.Load() != 0 && st.Ready && st.Asked == st.Quit
	if drains && !st.Draining {
		t.beginDrain(m, t.moveDrainLimit(st))
	}
	m.past.Store(max(m.past.Load(), st.Quit))
	t.publishService()                       // keep users from a task that is about to be frozen
	err := container.WriteSlotFile(t.dir, 0) // before another member can get the slot
	if err == nil {
		err = t.setPromoted(m, false)
	}
	switch {
	case err != nil:
	case m.active.Load() == 0:
		err = t.renounce(st.Quit)
	case t.deposed(st.Quit):
		err = t.freezeFor(t.d.ctx, st.Quit)
	case st.Leaving && m.term == nil, drains, !st.Ready && !ends, t.pool.RunningStandbys():
		err = t.meterAsStandby(p, st.Quit)
	default:
		err = t.freezeFor(t.d.ctx, st.Quit)
	}
	if err != nil {
		return err
	}
	if m.term != nil {
		if err := m.term.Set(0); err != nil {
			return err
		}
	}
	// The servers hear of it last, because they activate a successor at once. A fenced task that wasn't frozen yet would run
	// beside that successor (rule T1).
	t.reportGivenUp(st.Quit)
	t.notify(hostapi.EventSlotReleased.Text(": it stands by"))
	if ends {
		t.d.wg.Go(func() { t.stopFor("it wasn't ready any more, and another task has its slot", 0) })
	}
	return nil
}

// yieldSlotUntil gives up the slot of a task that doesn't run yet whenever the leader asks for it, until
// done is closed. A download can take an hour, and a ready standby must not wait for that.
func (t *task) yieldSlotUntil(done <-chan struct{}) {
	m := t.member.Load()
	if m == nil {
		return
	}
	for {
		var retry <-chan time.Time
		st := t.d.terms.state(t.lease())
		if epoch := max(st.Quit, st.Asked); epoch > t.record().GivenUp {
			if err := t.renounce(epoch); err != nil {
				t.log.Error("the slot of a starting task can't be given up, will try again", "error", err)
				retry = time.After(reconcileRetry)
			}
		}
		select {
		case <-m.changed:
		case <-retry:
		case <-done:
			return
		}
	}
}

// renounce gives up an epoch under which the task doesn't run.
func (t *task) renounce(epoch uint32) error {
	if err := t.save(func(r *record) { r.GivenUp = max(r.GivenUp, epoch) }); err != nil {
		return err
	}
	t.reportGivenUp(epoch)
	return nil
}

// reportGivenUp tells the servers that an epoch is given up. That must be on disk already, or the next hostd would find the
// task active under that epoch, while its successor has the slot.
func (t *task) reportGivenUp(epoch uint32) {
	if t.deposed(epoch) { // so that it isn't given another
		t.d.terms.update(t.lease(), func(s *standby.Member) { s.Leaving = true })
	}
	t.d.terms.gaveUp(t.lease(), epoch)
	t.d.sessions.Beat()
}

// meterAsStandby bills the task as a standby without freezing it, so that it can exit,
// finish its requests or become ready.
func (t *task) meterAsStandby(p container.Proc, givenUp uint32) error {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	if err := t.intend(&turn{To: meter.Standby, GivenUp: givenUp, MonoNs: machine.Mono(), MeterOnly: true}); err != nil {
		return err
	}
	return t.turned(t.meter.Freeze(t.readingAt(p, machine.Mono())))
}

// freezeStandby freezes a standby that is ready. Unless it was in overtime, its bill doesn't change.
func (t *task) freezeStandby(p container.Proc) error {
	if err := t.freeze(t.d.ctx); err != nil || t.isFrozen() {
		return err
	}
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	if t.meter.State != meter.Standby {
		return fmt.Errorf("it is %s", t.meter.State)
	}
	if _, err := t.halt(t.d.ctx, p); err != nil {
		return err
	}
	t.setFrozenStage(true)
	return nil
}

// frozenBeforeReady reports whether a fenced task's term has lapsed while it was starting. Without a slot it
// can't become ready, and it may not go on with its work. The kernel is asked, because the shim may have frozen it.
func (t *task) frozenBeforeReady(p container.Proc, m *member, st *standby.State) bool {
	if m.term == nil || st.Ready || t.record().WasReady {
		return false
	}
	frozen, err := p.Frozen()
	return err == nil && frozen
}

// deposed reports whether a task that has given up this epoch (0: none) must end. A fenced
// holder is frozen in the middle of its work, and would go on with that if it ran as a standby.
func (t *task) deposed(givenUp uint32) bool {
	return givenUp != 0 && t.strict && t.pool.RunningStandbys()
}
