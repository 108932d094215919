package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/internal/rangecache"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/presigned"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/internal/volume/remote"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// fallbackPatience is how long the bucket and the servers may fail before the client sends the input.
	fallbackPatience = 5 * time.Second
	// A step's first try outlasts one server's timeout. Later tries are longer, so that they reach the other servers.
	stepTimeoutMin, stepTimeoutMax = 35 * time.Second, 2 * time.Minute
	// slowStep is how long a step may take before it counts as a delay.
	slowStep = 5 * time.Second
	// roomPoll is the pause before a save asks for room again.
	roomPoll = 2 * time.Second
)

var errNoRoom = errors.New("the quota is full until garbage is collected, which takes up to 10 minutes")

// mounted is a volume of the task.
type mounted struct {
	remote.Volume
	run       *Run
	mount     volume.Mount
	shared    *rangecache.Reader // nil: the task downloads the volume alone
	active    time.Time          // when its upload began, or last sent something; zero: the upload is in doubt
	isCurrent bool               // the init's state describes the newest snapshot

	isLastSave atomic.Bool // atomic, because a failed upload's goroutines may still read it
}

// mountVolumes returns the volumes among some mounts, which are given as text.
func (r *Run) mountVolumes(ctx context.Context, mounts string) (volumes []*mounted) {
	parsed, _ := volume.ParseMounts(mounts) // the servers grant nothing that is malformed
	for _, m := range parsed.Volumes() {
		v := &mounted{run: r, mount: m}
		link := presigned.Link{Transport: r.Transport, Bandwidth: r.Bandwidth, Patience: storePatience, ReuseSignature: bucket.SignatureLife / 2,
			Delayed: func(since time.Time, cause error) { v.delayed(ctx, since, cause) }}
		if v.hasFallback() {
			link.Patience, link.StallMax = fallbackPatience, fallbackPatience
		}
		v.Volume = remote.Volume{Name: m.Name, Step: v.step, Link: link, MemoryBytes: r.MemoryBytes}
		if r.Ranges != nil && !m.IsSaved() {
			v.shared = r.Ranges.Reader(r.Namespace, m.Name)
			v.Share = v.shared.Get
		}
		volumes = append(volumes, v)
	}
	return volumes
}

func (v *mounted) delayed(ctx context.Context, since time.Time, cause error) {
	if v.shared != nil && cause != nil {
		v.shared.ReleaseWaiters()
	}
	v.run.reporter.delayedByRegion(ctx, since, cause)
}

// step repeats a step while garbage fills the quota. A periodic save gives way to the last one, which has more room (rule V3).
func (v *mounted) step(ctx context.Context, step *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
	if step.Action != joulev1.VolumeAction_VOLUME_ACTION_SIGN {
		return v.callServer(ctx, step)
	}
	step.CanWait, step.LastSave = true, v.isLastSave.Load()
	for began := time.Now(); ; {
		result, err := v.callServer(ctx, step)
		if !result.GetWait() {
			return result, err
		}
		if time.Since(began) >= roomPoll { // a shorter wait is for a collection that is under way
			v.Link.Delayed(began, errNoRoom)
			if !step.LastSave && v.run.Ended() {
				return nil, errNoRoom
			}
		}
		if !machine.Sleep(ctx, roomPoll) {
			return nil, errNoRoom
		}
	}
}

// callServer waits for the servers as long as the volume's link waits for the bucket.
func (v *mounted) callServer(ctx context.Context, step *joulev1.VolumeStep) (*joulev1.VolumeStepResult, error) {
	encoded, err := proto.Marshal(step)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, v.Link.Patience)
	defer cancel()
	began := time.Now()
	for timeout := stepTimeoutMin; ; timeout = min(2*timeout, stepTimeoutMax) {
		try, cancel := context.WithTimeout(ctx, timeout)
		result, err := v.run.VolumeStep(try, encoded)
		hasTimedOut := err != nil && try.Err() != nil
		cancel()
		if time.Since(began) >= slowStep {
			v.Link.Delayed(began, err)
		}
		if !hasTimedOut || ctx.Err() != nil {
			return result, err
		}
	}
}

// hasFallback reports whether an attached client can send the volume's files (rule B3).
func (v *mounted) hasFallback() bool {
	return v.run.Config.ClientHasInput && v.mount.IsIn()
}

// leaveToClient empties the working copy, which may have an earlier run's files, and has the init ask the client.
func (v *mounted) leaveToClient(ctx context.Context) error {
	v.Head = nil
	if err := v.restore(ctx); err != nil {
		return err
	}
	return v.run.tell(ctx, batchinit.WantInput)
}

// isOnlyOut reports whether the volume has just /out, which starts empty and is saved only at the end.
func (v *mounted) isOnlyOut() bool {
	return v.mount.Mode == volume.Results && v.mount.Path == batchinit.OutDir
}

// peer makes a request of the task's init.
func (r *Run) peer(verb string, request any) remote.Peer {
	argument, _ := json.Marshal(request) // plain fields can't fail
	return func(ctx context.Context, in io.Reader, out io.Writer) error {
		return r.Converse(ctx, verb, string(argument), in, out)
	}
}

func (v *mounted) restore(ctx context.Context) error {
	return v.Download(ctx, v.run.peer(batchinit.RestoreVolume, batchinit.VolumeRequest{Mount: v.mount}))
}

func (v *mounted) load(ctx context.Context) (err error) {
	if v.mount.IsSaved() {
		err, v.active = v.Begin(ctx), time.Now()
	} else {
		err = v.Choose(ctx, v.mount.Snapshot)
	}
	if err != nil || v.isOnlyOut() {
		return err
	}
	shown := v.run.newProgress(ctx, v.mount.Path)
	v.Moved = shown.Add
	err = v.restore(ctx)
	if err != nil && v.shared != nil { // the host's ranges may be damaged (rule R2)
		v.shared.Refreshes = true
	}
	v.isCurrent = err == nil && v.mount.Mode != volume.Results
	v.run.Log.Info("volume restored", "path", v.mount.Path, "snapshot", v.Head.GetId(), "downloaded_bytes", shown.Bytes, "error", err)
	return err
}

func (r *Run) loadVolumes(ctx context.Context) error {
	for _, v := range r.volumes {
		err := repeat(ctx, v.load)
		if err != nil && v.hasFallback() && ctx.Err() == nil {
			r.say(ctx, "--in is copied directly, because the region's bucket has failed: %v", err)
			err = repeat(ctx, v.leaveToClient)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", v.mount.Path, err)
		}
	}
	return nil
}
