package hostd

import (
	"fmt"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/standby"
)

// A member runs without a slot while it starts, is on trial, isn't ready, or drains. The first
// seconds of that cost what standing by costs. The rest is overtime, which the leader grants
// under an epoch of its own and which costs the host's prices (rule S4).

const (
	overtimeAfter  = 10 * time.Second // in the whole of a lease
	reconcileEvery = 100 * time.Millisecond
)

// slotless tracks how long a member has run without a slot. Only reconcileLoop uses it.
type slotless struct {
	since  time.Time     // zero: it holds a slot, or is frozen
	before time.Duration // in earlier stretches
}

// reconcileOvertime bills a member's time without a slot, and stops the task if that lasts
// too long. It returns when to call it again.
func (t *task) reconcileOvertime(p container.Proc, m *member) time.Duration {
	s := &m.slotless
	if m.active.Load() != 0 || t.isFrozen() || t.pool.RunningStandbys() {
		if !s.since.IsZero() {
			s.since, s.before = time.Time{}, s.before+time.Since(s.since)
			t.report(func(s *standby.Member) { s.Overtime = false })
		}
		return reconcileIdle
	}
	if s.since.IsZero() {
		s.since = time.Now()
	}
	ran := time.Since(s.since)
	if limit := t.rollout().Overtime; ran > limit && !m.stopping.Load() {
		t.stopSoon(fmt.Sprintf("stopped: it has run for %v without a slot; a longer healthy_deadline in the job's update block gives it more time to get ready", limit))
	}
	if s.before+ran < t.d.around.overtimeAfter {
		return reconcileEvery
	}
	t.report(func(s *standby.Member) { s.Overtime = true })
	if st := t.d.terms.state(t.lease()); st.Epoch == 0 && st.OvertimeEpoch > t.lastEpoch() {
		if err := t.beginOvertime(p, st.OvertimeEpoch); err != nil && !t.hasExited() {
			t.log.Error("overtime can't be billed, will try again", "lease", t.lease(), "error", err)
		}
	}
	return reconcileEvery
}

// beginOvertime bills the task as active from now on. It first stores the epoch as given
// up, so that no hostd mistakes it for a slot's epoch.
func (t *task) beginOvertime(p container.Proc, epoch uint32) error {
	if err := t.renounce(epoch); err != nil {
		return err
	}
	if err := t.meterAsActive(p, epoch); err != nil {
		return err
	}
	t.notify(fmt.Sprintf("It has run for %v without a slot: until it is frozen it costs the host's prices", t.d.around.overtimeAfter))
	return nil
}
