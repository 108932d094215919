package hostd

import "time"

// resetAfter is how long a frozen task keeps its outgoing connections. A new task is often frozen for some seconds
// just before it gets a slot, and many programs exit when they lose their database.
const resetAfter = 10 * time.Second

// resetConnectionsSoon resets a task's outgoing connections if it stays frozen, so that a database releases its locks.
func (t *task) resetConnectionsSoon() {
	p, ok := t.process().(interface{ ResetConnections() (int, error) })
	if !ok {
		return
	}
	freeze := t.freezes.Add(1)
	t.d.wg.Go(func() {
		select {
		case <-time.After(resetAfter):
		case <-t.exited:
			return
		case <-t.d.ctx.Done():
			return
		}
		t.meterMu.Lock() // keeps the task from being thawed
		defer t.meterMu.Unlock()
		if t.freezes.Load() != freeze || stage(t.stage.Load()) != standingBy {
			return
		}
		n, err := p.ResetConnections()
		if err != nil && !t.hasExited() {
			t.log.Warn("the frozen task's connections can't be reset", "error", err)
		} else if n > 0 {
			t.log.Info("the frozen task's outgoing connections are reset", "connections", n)
		}
	})
}
