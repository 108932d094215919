package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/presigned"
	"github.com/joulecloud/joule/internal/volume/remote"
)

const (
	// uploadIdleMax is how long an idle upload is kept. The servers close it after an hour.
	uploadIdleMax = 30 * time.Minute
	// taskPatience outlasts any task. The init ends its task once the last save has made no progress for 30 minutes.
	taskPatience = 365 * 24 * time.Hour
	// releaseTimeout is short, because the lease's end releases the volumes too.
	releaseTimeout = 5 * time.Second
)

// savedVolumes returns the volumes that a save includes.
func (r *Run) savedVolumes(hasEnded bool) []*mounted {
	return slices.DeleteFunc(slices.Clone(r.volumes), func(v *mounted) bool { return !v.mount.IsSaved() || v.isOnlyOut() && !hasEnded })
}

// outlastOutages is for requests after the command's start (rule R3).
func (v *mounted) outlastOutages() {
	if !v.Link.RepeatsRefusals { // only once, because a failed upload may still be reading them
		v.Link.Patience, v.Link.RepeatsRefusals = taskPatience, true
	}
}

// prepareUpload makes sure that an upload is open.
func (v *mounted) prepareUpload(ctx context.Context) error {
	v.outlastOutages()
	v.Moved = func(int) { v.active = time.Now() }
	if v.HasBegun() && time.Since(v.active) < uploadIdleMax {
		return nil
	}
	if err := v.Begin(ctx); err != nil {
		return fmt.Errorf("%s: %w", v.mount.Path, err)
	}
	v.active = time.Now()
	return nil
}

// saveMoment has the init take the volumes in one pause, and the servers commit them as one (rule R1).
func (r *Run) saveMoment(ctx context.Context, volumes []*mounted, hasEnded bool) (saved remote.Saved, _ error) {
	if len(volumes) == 0 {
		return saved, nil
	}
	var remotes []*remote.Volume
	var request batchinit.MomentRequest
	for _, v := range volumes {
		if err := v.prepareUpload(ctx); err != nil {
			return saved, err
		}
		// A late archive may still make another snapshot the newest. Even an unchanged volume then needs its own.
		if r.state.Checkpoint == unknownFingerprint || v.Base.GetSalvaged() {
			v.Head, v.isCurrent = nil, false
		}
		v.isLastSave.Store(hasEnded)
		remotes = append(remotes, &v.Volume)
		request.Volumes = append(request.Volumes, batchinit.VolumeRequest{Mount: v.mount, IsCurrent: v.isCurrent, HasEnded: hasEnded,
			CanCompress: v.CanCompress && r.Config.ClientAfter06})
	}
	request.KnowsSalvage = r.Config.ClientAfter06 && volumes[0].CanCommitAll
	began := time.Now()
	var sequel remote.Sequel
	if r.spansBuckets() && slices.Contains(r.volumes, volumes[0]) { // rescued results belong to no checkpoint
		request.Archives = new(r.completeRequest(batchinit.SaveRequest{}))
		sequel = func(saved remote.Saved, archives io.Reader) error {
			r.state.Staged = stagedIn(saved)
			if hasEnded {
				return nil
			}
			return r.receiveArchives(ctx, archives, began)
		}
	}
	saved, err := remote.UploadAll(ctx, remotes, r.peer(batchinit.SaveVolumes, request), sequel)
	if batchinit.IsUnknownRequest(err) {
		r.hasOlderInit = true
		err = r.saveFromOlderInit(ctx, remotes, request.Volumes)
	}
	if err == nil && saved.Skipped != "" {
		return saved, errors.New(saved.Skipped)
	}
	for _, v := range volumes {
		v.isCurrent = err == nil
		if presigned.IsFinal(err) { // the servers may have closed the upload
			v.active = time.Time{}
		}
	}
	if len(saved.Snapshots) > 0 && r.Config.CheckpointEvery == 0 && saved.Torn == "" {
		r.reporter.savedAt(began)
	}
	return saved, err
}

// saveFromOlderInit takes one volume after the other, from a task that release 0.6 has started.
func (r *Run) saveFromOlderInit(ctx context.Context, volumes []*remote.Volume, requests []batchinit.VolumeRequest) error {
	for i, v := range volumes {
		requests[i].IsCurrent = false // that init doesn't say whether it has skipped a snapshot
		if err := v.Upload(ctx, r.peer(batchinit.SaveVolume, requests[i])); err != nil {
			return err
		}
	}
	return nil
}

// saveVolumes takes snapshots of a running command's volumes.
func (r *Run) saveVolumes(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for !r.Ended() && machine.Sleep(ctx, pollEvery) {
			r.reporter.commandRuns()
		}
		if r.Config.BucketOut || r.spansBuckets() { // an outage of one bucket must not hold back what goes to the other
			cancel()
		}
	}()
	err := r.resolveDoubt(ctx)
	if err == nil {
		_, err = r.saveMoment(ctx, r.savedVolumes(false), false)
	}
	if err != nil {
		return fmt.Errorf("no new snapshot was saved: %w", err)
	}
	return nil
}

// storeVolumes takes the last snapshots. isStored is the part of the state that records the snapshots.
func (r *Run) storeVolumes(ctx context.Context, volumes []*mounted, isStored *bool) error {
	if *isStored || len(volumes) == 0 {
		return nil
	}
	var saved remote.Saved
	var err error
	for range stepTries { // also after a refusal, since the next try has a new upload
		saved, err = r.saveMoment(ctx, volumes, true)
		if err == nil {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("the last snapshot wasn't saved: %w", err)
	}
	if saved.Torn != "" && len(r.state.Staged) > 0 && r.state.Checkpoint == unknownFingerprint { // a lost host's archive may still arrive
		saved.IsSalvaged = true
	}
	if saved.IsSalvaged {
		r.state.Staged = nil
	}
	if saved.Torn != "" {
		r.reporter.dropCheckpoint()
		r.reporter.note(ctx, describeSalvage(saved))
	}
	*isStored = true
	return r.save()
}

// describeSalvage says where the files are that don't belong to the checkpoint.
func describeSalvage(saved remote.Saved) string {
	text := "the previous checkpoint stays: " + saved.Torn
	if saved.IsFirst {
		text = "no checkpoint was saved: " + saved.Torn
	}
	if saved.IsSalvaged {
		text += stagedIn(saved).describe()
	}
	return text
}

// release lets other tasks write.
func (r *Run) release(ctx context.Context, volumes []*mounted) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	for _, v := range volumes {
		if err := v.Close(ctx); err != nil {
			r.Log.Info("a volume stays locked until the lease ends", "error", err)
		}
	}
}
