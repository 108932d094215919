package hostd

import (
	"context"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

const inhibitRetry = 30 * time.Second

// keepAwake holds a sleep inhibitor while there are leases, until hostd ends. A machine that
// suspends itself loses its tasks, and its supplier is fined.
func (d *daemon) keepAwake() {
	earns := func() bool {
		return slices.ContainsFunc(d.list(), func(t *task) bool { return t.lease() != 0 && !t.hasExited() })
	}
	for machine.Sleep(d.ctx, ownerEvery) {
		if !earns() {
			continue
		}
		ctx, release := context.WithCancel(d.ctx)
		d.wg.Go(func() { d.inhibitSleep(ctx) })
		for earns() && machine.Sleep(ctx, ownerEvery) {
		}
		release()
	}
}

// inhibitSleep tries until ctx ends. Its last failure stays for `joule doctor` to report.
func (d *daemon) inhibitSleep(ctx context.Context) {
	for ctx.Err() == nil {
		before := d.sleepFault.Swap("")
		if err := d.around.inhibitSleep(ctx); err != nil {
			d.sleepFault.Store(err.Error())
			if before != err.Error() {
				d.log.Warn("the machine may go to sleep while tasks run", "error", err)
			}
		}
		machine.Sleep(ctx, inhibitRetry)
	}
}
