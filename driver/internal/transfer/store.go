package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
)

// store saves the last checkpoint and the results. The copy of both directories comes first, since a stopped task has little
// time for both, unless the init postpones it. Without the volumes, the previous checkpoint stays.
func (r *Run) store(ctx context.Context) error {
	ended := time.Now()
	var postponed bool
	var checkpointErr, outErr error
	// Either bucket may be down until the task ends. So the results get a short try first, and the volumes come next.
	isOutFirst := r.Config.BucketOut && r.Config.Mounts().AnySaved() && !r.Stopping()
	if isOutFirst {
		outErr = repeat(ctx, r.storeOutput)
	}
	isOutDelayed := outErr != nil && time.Since(ended) >= loadPatience
	if r.spansBuckets() {
		r.resolveDoubtBriefly(ctx)
	}
	volumesErr := r.storeVolumes(ctx, r.savedVolumes(true), &r.state.VolumesStored)
	if isOutDelayed && len(r.state.Staged) > 0 {
		r.say(ctx, "the last checkpoint waits for --out%s", r.state.Staged.describe())
	}
	r.s3.Patience = storePatience
	if volumesErr == nil {
		postponed, checkpointErr = r.saveLastCheckpoint(ctx, batchinit.SaveRequest{ResultsNext: r.hasOut()})
	}
	if !postponed {
		r.release(ctx, r.savedVolumes(true))
	}
	if r.Config.BucketOut && (!isOutFirst || outErr != nil) {
		outErr = repeat(ctx, r.storeOutput)
	}
	isDelivered, clientErr := r.deliverToClient(ctx)
	if postponed { // the command has succeeded
		request := batchinit.SaveRequest{ResultsFetched: r.Config.BucketOut && outErr == nil}
		if outErr == nil && isDelivered {
			request.FinishedRun = r.nameInArchive()
		}
		_, checkpointErr = r.saveLastCheckpoint(ctx, request)
		r.release(ctx, r.savedVolumes(true))
	}
	if checkpointErr != nil {
		checkpointErr = fmt.Errorf("--checkpoint: %w%s", checkpointErr, r.state.Staged.describe())
	}
	if r.Config.BucketOut && outErr == nil && volumesErr == nil && len(r.state.Staged) == 0 {
		outErr = repeat(ctx, r.markComplete)
	}
	if outErr != nil {
		outErr = fmt.Errorf("--out: %w", outErr)
	}
	err := errors.Join(volumesErr, checkpointErr, outErr, clientErr)
	// A task that is replaced may no longer write --out, but its successor finds /out beside the checkpoint.
	hasMovedWhole := r.Stopping() && volumesErr == nil && checkpointErr == nil && r.state.Slot != "" && r.reporter.current().Note == ""
	if err == nil && isDelivered || hasMovedWhole {
		r.reporter.complete(ctx, ended)
	}
	if err != nil && hasMovedWhole {
		_, _ = r.ask(ctx, batchinit.Resumable, "") // it only chooses a line of the log
	}
	return err
}

func (r *Run) saveLastCheckpoint(ctx context.Context, request batchinit.SaveRequest) (postponed bool, _ error) {
	if r.Config.CheckpointEvery == 0 {
		return false, nil
	}
	var answer batchinit.SaveAnswer
	err := repeat(ctx, func(ctx context.Context) (err error) {
		answer, err = r.saveCheckpoint(ctx, request)
		return err
	})
	if err != nil {
		return false, err
	}
	if answer.Skipped != "" && r.reporter.current().Note == "" { // otherwise the volumes' last save has said it
		r.reporter.dropCheckpoint()
		r.reporter.note(ctx, "the previous checkpoint stays: "+answer.Skipped)
	}
	return answer.Postponed, nil
}
