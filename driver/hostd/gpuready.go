package hostd

import (
	"context"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
	"github.com/joulecloud/joule/driver/machine"
)

// A card is for sale once CUDA has run on it with the present driver. After a failed task or an Xid error, its next
// task waits for another trial.

const tryIdleEvery = 500 * time.Millisecond

// stateOf returns a card as it was last seen, and what its trial depends on.
func (g *gpus) stateOf(uuid string) (gpu.Device, cardState) {
	g.mu.Lock()
	defer g.mu.Unlock()
	device := g.seen[uuid]
	device.UUID = uuid
	state := cardState{xids: device.Xids}
	if g.inv != nil {
		state.driver = g.inv.DriverVersion
	}
	return device, state
}

func (g *gpus) models(uuids []string) (models []string) {
	for _, uuid := range uuids {
		device, _ := g.stateOf(uuid)
		models = append(models, device.Model)
	}
	return models
}

// addTrial withholds a card on which CUDA hasn't run, and returns the problem if it has failed. The caller holds g.mu.
func (g *gpus) addTrial(out *hostapi.GPUDevice, d *gpu.Device) (problem string) {
	if out.Withheld != "" || !usable(d) || slices.Contains(g.noSpec, d.UUID) {
		return ""
	}
	v, found := g.trials.result(d.UUID, g.inv.DriverVersion)
	switch {
	case !found:
		out.Verdict, out.Withheld, out.Untried = string(gpuwatch.Doubtful), aboutGPU(d, "hasn't run CUDA yet"), true
	case v.fault != "":
		out.Verdict, out.Withheld = string(gpuwatch.Doubtful), aboutGPU(d, v.fault)
		return out.Withheld
	case v.Unified: // NVML has no size for such a card
		out.MemoryMiB = &v.MemoryMiB
	}
	return ""
}

// awaitReady returns once a task's cards are free of challenges, and have a current verdict and trial. It fails if one is bad.
// A challenge fills a card's memory, so a task that started beside it would run out of memory.
func (g *gpus) awaitReady(ctx context.Context, uuids []string) error {
	for slices.ContainsFunc(uuids, g.isExamined) {
		if !machine.Sleep(ctx, tryIdleEvery) {
			return ctx.Err()
		}
	}
	g.awaitOwner(ctx, uuids)
	for _, uuid := range uuids {
		device, state := g.stateOf(uuid)
		if err := g.refuseWithheld(&device); err != nil {
			return err
		}
		if err := g.trials.ensure(ctx, uuid, state, func() bool { return true }); err != nil {
			return err
		}
		if v, _ := g.trials.result(uuid, state.driver); v.fault != "" {
			return unfitError(aboutGPU(&device, v.fault))
		}
	}
	return nil
}

// holder returns the task that has a card, or whose processes may still have it; nil if there is none.
func (d *daemon) holder(uuid string) *task {
	for _, t := range d.list() {
		select {
		case <-t.finished:
		default:
			if d.shared(t.devices, []string{uuid}) != "" {
				return t
			}
		}
	}
	return nil
}

// tryIdleGPUs gives every card that could be sold a current trial, until hostd ends.
func (d *daemon) tryIdleGPUs() {
	for d.gpus.trials.runner != nil && machine.Sleep(d.ctx, tryIdleEvery) {
		for _, uuid := range d.gpus.sellable() {
			d.tryIdleGPU(uuid)
		}
	}
}

func (d *daemon) tryIdleGPU(uuid string) {
	_, state := d.gpus.stateOf(uuid)
	holder := d.holder(uuid)
	if holder == nil {
		_ = d.gpus.trials.ensure(d.ctx, uuid, state, func() bool { return d.holder(uuid) == nil }) // it fails only when hostd ends
		return
	}
	if _, found := d.gpus.trials.result(uuid, state.driver); !found && holder.lease() != 0 {
		// An earlier hostd has tried the card. A trial beside the task could fail for want of memory.
		d.gpus.trials.set(uuid, trialResult{cardState: state, doubted: true})
	}
}

// sellable returns the cards that only a trial can keep from being sold.
func (g *gpus) sellable() (uuids []string) {
	devices := g.devices()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, d := range devices {
		if usable(&d) && g.withheld(&d) == "" && !slices.Contains(g.noSpec, d.UUID) {
			uuids = append(uuids, d.UUID)
		}
	}
	return uuids
}
