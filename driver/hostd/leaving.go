package hostd

import (
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

const (
	// wayWait is how long a task that is to be stopped waits for another to take its slot.
	wayWait = time.Second
	// stayWait is how long the leader's word holds that it is to wait longer. It outlasts an election.
	stayWait = 3 * time.Second
)

// makeWay prepares the stop of a pool's member: another member takes its slot, and it finishes
// its users' requests. The slot of a fenced task is free once that has ended. makeWay returns
// how long the task may take after its signal: what is left of timeout, or a few seconds.
func (t *task) makeWay(timeout time.Duration) time.Duration {
	m := t.member.Load()
	if m == nil || t.hasExited() || stage(t.stage.Load()) != running {
		return timeout
	}
	m.drainMu.Lock()
	m.stopping.Store(true)
	m.drainMu.Unlock()
	if err := t.saveBy(func(r *record) { r.Stopping = true }, statefile.Put); err != nil {
		t.log.Error("the task's stop can't be stored", "error", err)
	}
	holds := m.active.Load() != 0
	if m.term == nil || !holds {
		t.report(func(s *standby.Member) { s.Leaving = true })
	}
	if m.term == nil && holds {
		t.awaitSuccessor(m)
	}
	if t.service == nil {
		return timeout
	}
	began := time.Now()
	t.beginDrain(m, timeout)
	for !t.drained(m) && !t.hasExited() && machine.Sleep(t.d.ctx, drainEvery) {
	}
	return max(timeout-time.Since(began), min(timeout, stopGrace))
}

// awaitSuccessor returns once another member has the task's slot, or none can take it. While
// the leader says that one is starting, the task works on, for as long as a start may take.
func (t *task) awaitSuccessor(m *member) {
	last := time.Now().Add(t.rollout().Start)
	for wait, stays := wayWait, uint64(0); ; wait = stayWait {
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
			t.tell("It keeps its slot until a task that is starting is ready")
		}
		stays = st.Stays
	}
}
