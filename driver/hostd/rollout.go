package hostd

import (
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/standby"
)

// Nomad takes a started task for a healthy one. So in deployments and drains the plugin reports
// a member's start only once hostd says that it isn't pending any more (rule D1).

const (
	// uncollectedFor is how long a task whose start Nomad doesn't know of may go without a
	// status request before hostd stops it.
	uncollectedFor = time.Minute
	// exitDetectionTime is the least min_healthy_time within which Nomad surely notices a task's end.
	exitDetectionTime = time.Second
)

// rollout returns the job's settings for starting and stopping the task. Older servers send
// none; then Nomad's defaults apply.
func (t *task) rollout() session.Rollout {
	if g := t.record().Grant; g != nil && g.Rollout != nil {
		return *g.Rollout
	}
	return session.Rollout{Start: 5 * time.Minute, KillTimeout: 5 * time.Second, Overtime: 24 * time.Hour}
}

// pending reports whether the task's start must still be withheld from Nomad. The caller
// holds mu.
func (t *task) pending() bool {
	m := t.member.Load()
	if m == nil || t.rec.WasReady || m.unwanted.Load() {
		return false
	}
	// A task that has ended is reported as started where that is safe: only then does Nomad show its logs.
	r := t.rec.Grant.Rollout
	return r != nil && r.AwaitReady && (t.exit == nil || r.MinHealthy < exitDetectionTime)
}

// beginTrial lets a new version of a service run unfrozen while Nomad judges its health: a
// frozen task can't show that it crashes. It says whether there is a trial.
func (t *task) beginTrial(m *member) bool {
	r := t.rollout()
	if !r.Trial || t.service == nil || t.strict {
		return false
	}
	m.trialUntil.Store(machine.Boot() + int64(r.MinHealthy))
	return true
}

// reconcileStart ends a member's starting and trial periods when they expire, and stops a
// task whose start Nomad never collected. It returns when to call it again. began is when
// reconcileLoop started.
func (t *task) reconcileStart(m *member, began int64) time.Duration {
	st, r, now := t.d.terms.state(t.lease()), t.rollout(), machine.Boot()
	m.unwanted.Store(st.Unwanted)
	uncollected := r.AwaitReady && !t.collected.Load()
	if uncollected && now > max(began, t.asked.Load())+int64(t.d.around.uncollectedFor) {
		t.stopSoon("stopped: Nomad's client went away before it had heard of the task's start")
	}
	if !st.Starting && !st.Trial && !uncollected {
		return reconcileIdle
	}
	t.report(func(s *standby.Member) {
		s.Starting = s.Starting && now < began+int64(r.Start)
		s.Trial = s.Trial && now < m.trialUntil.Load()
	})
	return reconcileEvery
}
