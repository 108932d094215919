package hostd

import (
	"context"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
	"github.com/joulecloud/joule/driver/machine"
)

// Memory that is in use on a card without a task, a trial or a challenge is its owner's.

const (
	// startReadingWait bounds what a slow probe adds to a start. The task then starts on the last verdict.
	startReadingWait = 2 * time.Second
	busyAgain        = 250 * time.Millisecond
)

// watchIdleGPUs keeps the verdicts on cards without a task current, until hostd ends.
func (d *daemon) watchIdleGPUs() {
	for machine.Sleep(d.ctx, gpuwatch.ReleaseWait) {
		var uuids []string
		for _, device := range d.gpus.devices() {
			if usable(&device) && !d.gpus.excluded(&device) {
				uuids = append(uuids, device.UUID)
			}
		}
		d.gpus.readIdle(d.ctx, uuids, func(uuid string) bool { return d.holder(uuid) != nil })
	}
}

// awaitOwner gives a starting task's cards a current verdict. It waits while memory is in use that may be the previous task's.
func (g *gpus) awaitOwner(ctx context.Context, uuids []string) {
	ctx, cancel := context.WithTimeout(ctx, gpuwatch.ReleaseWait+startReadingWait)
	defer cancel()
	for {
		readCtx, stop := context.WithTimeout(ctx, startReadingWait)
		isUndecided := g.readIdle(readCtx, uuids, func(string) bool { return false })
		stop()
		if !isUndecided || !machine.Sleep(ctx, busyAgain) {
			return
		}
	}
}

// readIdle reads those of the cards that Joule isn't using. It reports whether one is busy, but not yet occupied.
func (g *gpus) readIdle(ctx context.Context, uuids []string, isHeld func(uuid string) bool) (isUndecided bool) {
	isOurs := func(uuid string) bool { return isHeld(uuid) || g.isExamined(uuid) || g.trials.isTrying(uuid) }
	var queries []gpu.Query
	for _, uuid := range slices.DeleteFunc(slices.Clone(uuids), isOurs) {
		queries = append(queries, gpu.Query{UUID: uuid})
	}
	probe := g.client()
	if probe == nil || len(queries) == 0 {
		return false
	}
	readings, _ := probe.Read(ctx, queries) // without readings, the verdicts stand
	for _, r := range readings {
		if isOurs(r.UUID) { // since the request
			continue
		}
		device, _ := g.stateOf(r.UUID)
		isBusy := g.findings.ObserveIdle(&r, &device)
		isUndecided = isUndecided || isBusy && g.findings.Of(r.UUID).Verdict == gpuwatch.Sound
	}
	return isUndecided
}
