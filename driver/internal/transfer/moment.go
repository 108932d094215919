package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/presigned"
	"github.com/joulecloud/joule/internal/volume"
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

// prepareUpload makes sure that an upload is open, which outlasts any outage (rule R3).
func (v *mounted) prepareUpload(ctx context.Context) error {
	if !v.Link.RepeatsRefusals { // only once, because a failed upload may still be reading them
		v.Link.Patience, v.Link.RepeatsRefusals = taskPatience, true
	}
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
	var requests []batchinit.VolumeRequest
	for _, v := range volumes {
		if err := v.prepareUpload(ctx); err != nil {
			return saved, err
		}
		remotes = append(remotes, &v.Volume)
		request := batchinit.VolumeRequest{Mount: v.mount, IsCurrent: v.isCurrent, HasEnded: hasEnded}
		if v.isForResume() {
			request.BytesMax = r.Config.ResumeBytesMax
		}
		requests = append(requests, request)
	}
	began := time.Now()
	saved, err := remote.UploadAll(ctx, remotes, r.peer(batchinit.SaveVolumes, requests))
	if batchinit.IsUnknownRequest(err) {
		err = r.saveFromOlderInit(ctx, remotes, requests)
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
	r.reportMoment(ctx, saved, began)
	return saved, err
}

func (r *Run) reportMoment(ctx context.Context, saved remote.Saved, began time.Time) {
	resume := r.resumeVolume()
	lacksCheckpoint := resume != nil && resume.Head.GetFiles() == 0
	if len(saved.Snapshots) > 0 && !lacksCheckpoint {
		r.reporter.savedAt(began)
	}
	if lacksCheckpoint && saved.Snapshots[resume.Name] != nil && !saved.IsSalvaged {
		r.say(ctx, "/checkpoint and /out exceed %d MiB, so they are saved only in your bucket: after a move, the volumes may be newer than they are", r.Config.ResumeBytesMax>>20)
	}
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
		if r.Config.BucketOut { // an outage of the region's bucket must not hold back results that go to the customer's
			cancel()
		}
	}()
	if _, err := r.saveMoment(ctx, r.savedVolumes(false), false); err != nil {
		return fmt.Errorf("no new snapshot was saved: %w", err)
	}
	return nil
}

// storeVolumes takes the last snapshots, and lets other tasks write. isStored is the part of the state that records the snapshots.
func (r *Run) storeVolumes(ctx context.Context, volumes []*mounted, isStored *bool) error {
	defer r.release(ctx, volumes)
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
	if saved.Torn != "" {
		r.reporter.note(ctx, describeSalvage(saved))
	}
	*isStored = true
	return r.save()
}

// describeSalvage says where the files are that don't belong to the checkpoint.
func describeSalvage(saved remote.Saved) string {
	if !saved.IsSalvaged {
		return "no checkpoint was saved: " + saved.Torn
	}
	var names []string
	for name, snapshot := range saved.Snapshots {
		if !volume.IsTemporary(name) {
			names = append(names, fmt.Sprint(name, "@", snapshot.GetId()))
		}
	}
	text := "the previous checkpoint stays: " + saved.Torn
	if len(names) > 0 {
		slices.Sort(names)
		text += "; the volumes keep their snapshots from that checkpoint, and their later files are in " + strings.Join(names, ", ")
	}
	return text
}

func (r *Run) release(ctx context.Context, volumes []*mounted) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	for _, v := range volumes {
		if err := v.Close(ctx); err != nil {
			r.Log.Info("a volume stays locked until the lease ends", "error", err)
		}
	}
}

// deliverToClient waits for an attached `joule run`, and reports whether it has the results or can still get them.
// Results that it hasn't fetched go to the region's bucket (rule R3).
func (r *Run) deliverToClient(ctx context.Context) (isDelivered bool, _ error) {
	if !r.Config.AwaitRelease {
		return true, nil
	}
	answer, err := r.ask(ctx, batchinit.AwaitFetch, "")
	if err == nil && answer == "true" {
		return true, nil
	}
	rescue := r.mountVolumes(ctx, r.Config.RescueVolume)
	if len(rescue) == 0 {
		return false, nil
	}
	if err := r.storeVolumes(ctx, rescue, &r.state.Rescued); err != nil {
		return false, err
	}
	r.reporter.note(ctx, "the files that joule run didn't fetch are in volume "+rescue[0].Name)
	return true, nil
}
