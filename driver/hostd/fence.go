package hostd

import (
	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/driver/shim"
)

// A fenced task is frozen at the end of its term by its shim, too, should hostd hang or be
// away. It is billed as standing by from then on.

// stoppedByShim is when the shim froze the task, where that isn't counted yet; 0: it didn't.
// The caller holds meterMu.
func (t *task) stoppedByShim() int64 {
	m := t.member.Load()
	if m == nil || m.term == nil || t.meter.State != meter.Active || m.active.Load() == 0 {
		return 0
	}
	return m.term.StoppedAt()
}

// countShims counts a freeze of the shim's. A mark without one is left over from before a
// thaw.
func (t *task) countShims(p container.Proc, m *member) error {
	if m.active.Load() == 0 {
		return nil
	}
	frozen, err := p.Frozen()
	switch {
	case err != nil:
		return err
	case !frozen && m.term.StoppedAt() != 0:
		return m.term.Thawed()
	case !frozen:
		return nil
	}
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	at, now := t.stoppedByShim(), machine.Mono()
	if at == 0 {
		at = now
	}
	before := frozenNs(p)
	if before != nil {
		*before -= now - at
	}
	if err := t.intend(&turn{To: meter.Standby, MonoNs: at, FrozenNs: before}); err != nil {
		return err
	}
	t.log.Warn("the shim has frozen the task at the end of its term", "lease", t.lease(), "epoch", t.meter.Epoch)
	return t.turned(t.meter.Freeze(t.readingAt(p, at)))
}

// stopAtShims has a task that ended count as standing by from when its shim had frozen it.
// The caller holds meterMu.
func (t *task) stopAtShims(exit *shim.Exit) {
	at := t.stoppedByShim()
	if at == 0 || at >= exit.ExitMonoNs {
		return
	}
	r := reading(shim.Sample{MonoNs: at, CPUUsec: exit.CPUUsec}) // it used nothing after
	r.GPU = t.gpuReading()
	if err := t.meter.Freeze(r); err != nil {
		t.log.Error("the end of the task's term can't be counted", "error", err)
	}
}
