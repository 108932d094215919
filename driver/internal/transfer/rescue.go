package transfer

import (
	"context"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/machine"
)

// deliverToClient waits for an attached `joule run`, and reports whether it has the results or can still get them.
// Results that it hasn't fetched go to the region's bucket (rule R3). A stopped task has little time, so it tries both ways at once.
func (r *Run) deliverToClient(ctx context.Context) (isDelivered bool, err error) {
	if !r.Config.AwaitRelease || r.awaitClient(ctx, r.Stopping) {
		return true, nil
	}
	untilFetched, cancel := context.WithCancel(ctx)
	defer cancel()
	fetched := make(chan bool, 1)
	go func() {
		isFetched := r.awaitClient(untilFetched, func() bool { return false })
		if isFetched {
			cancel()
		}
		fetched <- isFetched
	}()
	if rescue := r.mountVolumes(ctx, r.Config.RescueVolume); len(rescue) > 0 {
		err = r.storeVolumes(untilFetched, rescue, &r.state.Rescued)
		r.release(ctx, rescue)
		if err == nil {
			r.reporter.note(ctx, "joule run hasn't fetched all files yet, so a copy is in volume "+rescue[0].Name)
			r.stopAwaitingClient(ctx)
			return true, nil
		}
	}
	if <-fetched {
		return true, nil
	}
	return false, err
}

// stopAwaitingClient lets the init pass a finished command's exit code on, before its stopped task is killed.
// If that fails, the command runs again.
func (r *Run) stopAwaitingClient(ctx context.Context) {
	if !r.Stopping() || r.isCutOff() {
		return
	}
	if _, err := r.ask(ctx, batchinit.NotFetched, ""); err == nil {
		_, _ = r.ask(ctx, batchinit.Release, "")
	}
}

// awaitClient reports whether the client has fetched the results. If isUrgent, it waits only briefly.
func (r *Run) awaitClient(ctx context.Context, isUrgent func() bool) bool {
	for {
		answer, err := r.ask(ctx, batchinit.AwaitFetch, "")
		if err == nil && answer == "torn" {
			r.reporter.dropCheckpoint()
			return true
		}
		if err != nil || answer != "waiting" || isUrgent() {
			return err == nil && answer == "true"
		}
		machine.Sleep(ctx, pollEvery) // a hostile task may answer at once
	}
}
