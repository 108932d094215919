package hostd

import (
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

// A task with a service drains before it is stopped or frozen: it gets no new requests, and
// finishes those that it has (rule D2). With fence "continue" its slot moves first. With
// "strict" it keeps the slot meanwhile, since two tasks must never run in one (rule T1).

const (
	drainEvery = 10 * time.Millisecond
	// drainMax bounds the drain of a task that isn't being stopped. One whose slot moves only
	// to spread the pool may take all of it.
	drainMax = 10 * time.Minute
)

// beginDrain has gateways and relays send the task nothing new. It may finish until limit.
func (t *task) beginDrain(m *member, limit time.Duration) {
	t.setDrain(m, machine.Boot()+int64(limit))
}

func (t *task) endDrain(m *member) { t.setDrain(m, 0) }

func (t *task) setDrain(m *member, until int64) {
	if err := t.saveBy(func(r *record) { r.DrainUntil = until }, statefile.Put); err != nil {
		t.log.Error("the task's drain can't be stored: a restart of hostd would cut it short", "error", err)
	}
	m.drainUntil.Store(until)
	t.showService()
	t.report(func(s *standby.Member) { s.Draining = until != 0 })
}

// drained says whether a draining task has no connections left, or no time.
func (t *task) drained(m *member) bool {
	return machine.Boot() >= m.drainUntil.Load() || t.stands() || t.d.relays.idle(t.lease())
}

// moveLimit is how long a task may drain whose slot is asked for.
func (t *task) moveLimit(st *standby.State) time.Duration {
	if st.Unhurried && !t.strict {
		return drainMax
	}
	return min(t.rollout().KillTimeout, drainMax)
}

// tendDrain takes the drain of a slot's move a step further, and returns when to do so again.
// The drain of a task that is being stopped is makeWay's.
func (t *task) tendDrain(m *member) time.Duration {
	m.drainMu.Lock()
	defer m.drainMu.Unlock()
	st := t.d.terms.state(t.lease())
	holdsOn := st.Asked > st.Quit // a fenced task that hasn't let go yet
	switch {
	case m.stopping.Load(), !holdsOn && !st.Draining:
		return placeIdle
	case holdsOn && (!st.Ready || st.Draining && t.drained(m)):
		t.d.terms.letGo(t.lease())
	case !st.Draining:
		t.beginDrain(m, t.moveLimit(&st))
	case !holdsOn && (m.active.Load() > m.past.Load() && st.Quit == 0 || t.drained(m)): // it has a slot again, or is done
		t.endDrain(m)
	}
	return drainEvery
}
