package transfer

import (
	"context"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
)

const (
	checkpointDir = "/" + bucket.Checkpoint
	// checkpointPartBytes allows for an archive of 156 GiB. Its size isn't known before its end.
	checkpointPartBytes = 16 << 20
	// checkpointsTried is how many of the newest archives may be damaged. Each was written by another host.
	checkpointsTried = 3
)

// ownCheckpoint is the one archive that the lease may write. The server names it.
var ownCheckpoint = object{area: bucket.Checkpoint}

// restoreCheckpoint unpacks the newest complete checkpoint in the task, if the bucket has any.
func (r *Run) restoreCheckpoint(ctx context.Context) error {
	if r.state.Checkpoint != "" { // an earlier hostd has done it
		return nil
	}
	if err := r.s3.checkWritable(ctx, ownCheckpoint); err != nil {
		return err
	}
	newest, err := r.newestCheckpoints(ctx)
	if err != nil {
		return err
	}
	for _, archive := range newest {
		err = r.unpack(ctx, archive)
		if err == nil {
			r.say(ctx, "resuming from %s", archive.Key)
		}
		if !isDamaged(err) {
			break
		}
		r.say(ctx, "%s is damaged: %v", archive.Key, err)
	}
	if err != nil {
		return err
	}
	r.state.Checkpoint, err = r.ask(ctx, batchinit.Fingerprint, checkpointDir)
	return err
}

func (r *Run) newestCheckpoints(ctx context.Context) (newest []listed, err error) {
	err = r.s3.list(ctx, bucket.Checkpoint, func(o listed) error {
		if bucket.IsCheckpoint(o.Key) {
			newest = append(newest, o)
			slices.SortFunc(newest, func(a, b listed) int { return strings.Compare(b.Key, a.Key) })
			newest = newest[:min(len(newest), checkpointsTried)]
		}
		return nil
	})
	return newest, err
}

// isDamaged reports whether an archive arrived, but can't be read. Other failures, such as a full disk, must not
// make a run go back to an older checkpoint.
func isDamaged(err error) bool {
	exit, exited := errors.AsType[*exec.ExitError](err)
	return exited && exit.ExitCode() == batchinit.ExitDamaged || errors.As(err, new(dirstream.DamageError))
}

// unpack changes the task's directory only if the whole archive arrives with the right checksum.
func (r *Run) unpack(ctx context.Context, archive listed) error {
	to := r.write(ctx, batchinit.Put, checkpointDir)
	err := r.inParallel(ctx, func(p *pipeline) error {
		for offset := int64(0); offset < archive.Size; offset += pieceBytes {
			data, err := p.buffer(min(pieceBytes, archive.Size-offset))
			if err != nil {
				return err
			}
			p.add(data, func() error {
				_, err := r.s3.get(p.ctx, bucket.Checkpoint, archive, offset, data)
				return err
			}, func() error {
				_, err := to.Write(data)
				return err
			})
		}
		return nil
	})
	unpackErr := to.finish()
	if errors.Is(err, errChanged) { // its host is still saving it, so the next try finds a newer one
		return errors.New("the checkpoint was replaced while it was read")
	}
	if err != nil {
		return err
	}
	return unpackErr
}

// saveCheckpoint replaces the lease's archive, if the directory has changed. Until the upload is complete, the bucket
// keeps the previous one.
func (r *Run) saveCheckpoint(ctx context.Context) error {
	fingerprint, err := r.ask(ctx, batchinit.Fingerprint, checkpointDir)
	if err != nil {
		return err
	}
	if fingerprint == r.state.Checkpoint {
		return nil
	}
	r.dropCheckpointUpload(ctx) // of an earlier hostd
	r.state.CheckpointUpload, err = r.s3.startUpload(ctx, ownCheckpoint)
	if err != nil {
		return err
	}
	if err := r.uploadCheckpoint(ctx); err != nil {
		r.dropCheckpointUpload(ctx)
		return err
	}
	r.state.Checkpoint, r.state.CheckpointUpload = fingerprint, ""
	return r.save()
}

func (r *Run) uploadCheckpoint(ctx context.Context) error {
	if err := r.save(); err != nil {
		return err
	}
	parts := multipart{ID: r.state.CheckpointUpload}
	err := r.inParallel(ctx, func(p *pipeline) error {
		return r.read(p.ctx, batchinit.Get, checkpointDir, func(archive io.Reader) error {
			return r.addParts(p, ownCheckpoint, archive, checkpointPartBytes, &parts, func() error { return nil })
		})
	})
	if err != nil {
		return err
	}
	return r.s3.completeUpload(ctx, ownCheckpoint, parts)
}

func (r *Run) dropCheckpointUpload(ctx context.Context) {
	if r.state.CheckpointUpload != "" {
		r.s3.abortUpload(ctx, ownCheckpoint, r.state.CheckpointUpload)
		r.state.CheckpointUpload = ""
	}
}
