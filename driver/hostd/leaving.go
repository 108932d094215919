package hostd

import (
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

const (
	// successorWait is how long a task that is to be stopped waits for another to take its slot.
	successorWait = time.Second
	// stayWait is how long each Stay from the leader extends that wait. It outlasts an
	// election.
	stayWait = 3 * time.Second
)

// prepareStop hands a pool member's slot over and drains its requests before the task is
// stopped. A fenced task keeps its slot until it has ended. prepareStop returns the time
// that the task has after its stop signal: the rest of timeout, but at least min(timeout,
// stopGrace).
func (t *task) prepareStop(timeout time.Duration) time.Duration {
	m := t.member.Load()
	if m == nil || t.hasExited() || stage(t.stage.Load()) != running {
		return timeout
	}
	// The flag is set under drainMu. Otherwise reconcileDrain could end the drain that begins below, and users would be sent
	// to a task that is about to stop.
	m.drainMu.Lock()
	m.stopping.Store(true)
	m.drainMu.Unlock()
	if err := t.saveBy(func(r *record) { r.Stopping = true }, statefile.Put); err != nil {
		t.log.Error("the task's stop can't be stored", "error", err)
	}
	holds := m.active.Load() != 0
	// A fenced holder doesn't report that it leaves. Its slot would move, and it would be frozen before it could finish its
	// requests or handle its stop signal.
	if m.term == nil || !holds {
		t.report(func(s *standby.Member) { s.Leaving = true })
	}
	if m.term == nil && holds {
		t.awaitSuccessor(m)
	}
	if !t.drains() {
		return timeout
	}
	began := time.Now()
	t.beginDrain(m, timeout)
	for !t.drained(m) && !t.hasExited() && machine.Sleep(t.d.ctx, drainEvery) {
	}
	return max(timeout-time.Since(began), min(timeout, stopGrace))
}

// awaitSuccessor waits until another member has the task's slot, or none can take it. While
// the leader reports that a successor is starting, the task keeps working, up to the time
// limit of a start.
func (t *task) awaitSuccessor(m *member) {
	last := time.Now().Add(t.rollout().Start)
	for wait, stays := t.d.around.successorWait, uint64(0); ; wait = stayWait {
		select {
		case <-time.After(wait):
		case <-m.free:
			return
		case <-t.exited:
			return
		case <-t.d.ctx.Done():
			return
		}
		st := t.d.terms.state(t.lease())
		if st.Stays == stays || time.Now().After(last) {
			return
		}
		if stays == 0 {
			t.notify("It keeps its slot until a task that is starting is ready")
		}
		stays = st.Stays
	}
}
