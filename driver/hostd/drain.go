package hostd

import (
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

// A task with a service drains before it is stopped or frozen: it gets no new requests and
// finishes its open ones (rule D2). With fence "continue" its slot moves first. With
// "strict" it keeps the slot meanwhile, since two tasks must never run in one slot (rule
// T1).

const (
	drainEvery = 10 * time.Millisecond
	// drainMax bounds the drain of a task that isn't being stopped. A task may use all of this
	// time if its slot moves only to spread the pool.
	drainMax = 10 * time.Minute
)

// drains reports whether the task finishes its users' connections before it leaves. A fenced TCP
// service doesn't: its connections may never end, and nobody could connect meanwhile.
func (t *task) drains() bool { return t.service != nil && (!t.strict || t.service.Protocol != "tcp") }

// beginDrain tells gateways and relays to send the task no new requests. Open ones have
// limit to finish.
func (t *task) beginDrain(m *member, limit time.Duration) {
	t.setDrain(m, machine.Boot()+int64(limit))
}

func (t *task) endDrain(m *member) { t.setDrain(m, 0) }

func (t *task) setDrain(m *member, until int64) {
	if err := t.saveBy(func(r *record) { r.DrainUntil = until }, statefile.Put); err != nil {
		t.log.Error("the task's drain can't be stored: a restart of hostd would cut it short", "error", err)
	}
	m.drainUntil.Store(until)
	t.publishService()
	t.report(func(s *standby.Member) { s.Draining = until != 0 })
}

// drained reports whether a drain is over: the task has no connections left, is frozen, or
// is out of time.
func (t *task) drained(m *member) bool {
	return machine.Boot() >= m.drainUntil.Load() || t.isFrozen() || t.d.relays.idle(t.lease())
}

// moveDrainLimit returns how long a task may drain when it is asked to give up its slot.
func (t *task) moveDrainLimit(st *standby.State) time.Duration {
	if st.Unhurried && !t.strict {
		return drainMax
	}
	return min(t.rollout().KillTimeout, drainMax)
}

// reconcileDrain begins or ends the drain for a slot's move, and returns when to call it
// again. prepareStop drains a task that is being stopped.
func (t *task) reconcileDrain(m *member) time.Duration {
	m.drainMu.Lock()
	defer m.drainMu.Unlock()
	st := t.d.terms.state(t.lease())
	keepsSlot := st.Asked > st.Quit // a fenced task that hasn't let go yet
	switch {
	case m.stopping.Load(), !keepsSlot && !st.Draining:
		return reconcileIdle
	case keepsSlot && (!st.Ready || st.Draining && t.drained(m)):
		t.d.terms.releaseSlot(t.lease())
	case !st.Draining:
		t.beginDrain(m, t.moveDrainLimit(&st))
	case !keepsSlot && (m.active.Load() > m.past.Load() && st.Quit == 0 || t.drained(m)): // it has a slot again, or is done
		t.endDrain(m)
	}
	return drainEvery
}
