package hostd

import (
	"errors"
	"fmt"
	"os"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/standby"
)

// takeSlot has the task run under the epoch that it claims, which a majority has
// acknowledged. One that does is left alone.
func (t *task) takeSlot(p container.Proc, m *member, st *standby.State) error {
	before := m.active.Load()
	if before == st.Epoch && !t.stands() {
		return nil
	}
	if m.term != nil {
		if err := errors.Join(m.term.Set(st.MayRun), m.term.Thawed()); err != nil {
			return err
		}
	}
	if err := container.TellSlot(t.dir, st.Epoch); err != nil { // before it runs under it
		return err
	}
	again := t.lastEpoch() == st.Epoch // its term had lapsed
	if t.stands() {
		if err := t.thaw(st.Epoch); err != nil {
			return err
		}
		t.promoted(p)
	} else if err := t.runUnder(p, st.Epoch); err != nil {
		return err
	}
	if again {
		t.tell("Its term goes on: it runs again")
	} else {
		t.tellSlot(st.Epoch)
	}
	return nil
}

func (t *task) tellSlot(epoch uint32) { t.tell(fmt.Sprintf("Active: took slot under epoch %d", epoch)) }

func (t *task) lastEpoch() uint32 {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	return t.meter.Epoch
}

// promoted sends the signal that a task wants once it was thawed.
func (t *task) promoted(p container.Proc) {
	name := t.record().Request.Pool.OnPromote
	if name == "" {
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

// runUnder has a task that runs be billed as active under an epoch from now on: it wasn't
// ready when it got a slot, or has it under another epoch.
func (t *task) runUnder(p container.Proc, epoch uint32) error {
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

// endEpoch has what the task used under its epoch in the spool: the records of the next
// one don't include it. The caller holds meterMu.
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

// leaveSlot has the task give an epoch up for good. It stands still from then on, unless
// it is to be stopped anyhow, has requests to finish, or isn't ready: it could never become so.
func (t *task) leaveSlot(p container.Proc, m *member, st *standby.State) error {
	// A fenced one that was ready may touch what is its successor's now. It begins anew.
	ends := m.term != nil && !st.Ready && t.record().WasReady
	drains := t.service != nil && m.term == nil && m.active.Load() != 0 && st.Ready && st.Asked == st.Quit
	if drains && !st.Draining {
		t.beginDrain(m, t.moveLimit(st))
	}
	m.past.Store(max(m.past.Load(), st.Quit))
	t.showService()                     // no user comes to a task that is about to stand still
	err := container.TellSlot(t.dir, 0) // before another may have it
	switch {
	case err != nil:
	case m.active.Load() == 0:
		err = t.renounce(st.Quit)
	case st.Leaving && m.term == nil, drains, !st.Ready && !ends:
		err = t.standByRunning(p, st.Quit)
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
	t.gaveUp(st.Quit)
	t.tell("Gave its slot up: it stands by")
	if ends {
		t.d.wg.Go(func() { t.stopFor("it wasn't ready any more, and another task has its slot", 0) })
	}
	return nil
}

// renounce gives up an epoch under which the task doesn't run.
func (t *task) renounce(epoch uint32) error {
	if err := t.save(func(r *record) { r.GivenUp = max(r.GivenUp, epoch) }); err != nil {
		return err
	}
	t.gaveUp(epoch)
	return nil
}

// gaveUp says so. It is on disk.
func (t *task) gaveUp(epoch uint32) {
	t.d.terms.gaveUp(t.lease(), epoch)
	t.d.sessions.Beat()
}

// standByRunning has a task be billed as standing by, though it runs: it is about to end, to
// finish its requests, or to become ready.
func (t *task) standByRunning(p container.Proc, givenUp uint32) error {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	if err := t.intend(&turn{To: meter.Standby, GivenUp: givenUp, MonoNs: machine.Mono(), MeterOnly: true}); err != nil {
		return err
	}
	return t.turned(t.meter.Freeze(t.readingAt(p, machine.Mono())))
}

// standStill freezes a standby that is ready. Unless it was in overtime, its bill doesn't change.
func (t *task) standStill(p container.Proc) error {
	if err := t.freeze(t.d.ctx); err != nil || t.stands() {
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
	t.showTurn(true)
	return nil
}
