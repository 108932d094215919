package transfer

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/presigned"
)

const (
	// checkpointPartBytes allows for an archive of 156 GiB. Its size isn't known before its end.
	checkpointPartBytes = 16 << 20
	// checkpointsTried is how many of the newest archives may be damaged. Each was written by another host.
	checkpointsTried = 3
	// gzipHeaderBytes is more than the header of any archive that Joule writes.
	gzipHeaderBytes = 512
)

// ownCheckpoint is the one archive of /checkpoint that the lease may write. The server names it.
var ownCheckpoint = object{area: bucket.Checkpoint}

// hasOut reports whether the task has /out. With its checkpoint in a bucket, only /out can be waiting for the client.
func (r *Run) hasOut() bool {
	return r.Config.BucketOut || r.Config.AwaitRelease || slices.ContainsFunc(r.volumes, (*mounted).isOnlyOut)
}

// restoreCheckpoint unpacks the newest complete checkpoint in the task, if the bucket has any, and the /out that
// belongs to it.
func (r *Run) restoreCheckpoint(ctx context.Context) error {
	if r.state.Checkpoint != "" { // an earlier hostd has done it
		return nil
	}
	if err := r.checkCheckpointsWritable(ctx); err != nil {
		return err
	}
	newest, savedOuts, err := r.newestCheckpoints(ctx)
	if err != nil {
		return err
	}
	for _, archive := range newest {
		err = r.restore(ctx, archive, savedOuts)
		if !isDamaged(err) {
			break
		}
		r.say(ctx, "%s is damaged: %v", archive.Key, err)
		if r.spansBuckets() {
			r.say(ctx, "the volumes keep their newest snapshots, so they are newer than any earlier checkpoint")
		}
	}
	if err == nil && r.state.SavesOut {
		r.state.SavedOut, err = r.ask(ctx, batchinit.Fingerprint, batchinit.OutDir)
	}
	if err != nil {
		return err
	}
	r.state.Checkpoint, err = r.ask(ctx, batchinit.Fingerprint, batchinit.CheckpointDir)
	return err
}

func (r *Run) checkCheckpointsWritable(ctx context.Context) error {
	if err := r.s3.checkWritable(ctx, ownCheckpoint); err != nil || !r.hasOut() {
		return err
	}
	err := r.s3.checkWritable(ctx, object{bucket.SavedOut, batchinit.SlotA})
	r.state.SavesOut = err == nil
	if presigned.IsFinal(err) { // servers up to release 0.5 don't sign it
		r.say(ctx, "/out isn't saved with the checkpoints, and starts empty on the next host: %v", err)
		return nil
	}
	return err
}

// newestCheckpoints also returns their archives of /out, by name.
func (r *Run) newestCheckpoints(ctx context.Context) (newest []listed, savedOuts map[string]listed, err error) {
	var outs []listed
	keepNewest := func(list []listed, o listed, most int) []listed {
		list = append(list, o)
		slices.SortFunc(list, func(a, b listed) int { return strings.Compare(b.Key, a.Key) })
		return list[:min(len(list), most)]
	}
	err = r.s3.list(ctx, bucket.Checkpoint, func(o listed) error {
		if bucket.IsCheckpoint(o.Key) {
			newest = keepNewest(newest, o, checkpointsTried)
		}
		if bucket.IsSavedOut(o.Key) {
			const savedOutsMax = 100 // a lost host may have left one without its checkpoint
			outs = keepNewest(outs, o, savedOutsMax)
		}
		return nil
	})
	savedOuts = map[string]listed{}
	for _, o := range outs {
		savedOuts[o.Key] = o
	}
	return newest, savedOuts, err
}

// restore unpacks a checkpoint, and its /out if the task has that directory.
func (r *Run) restore(ctx context.Context, archive listed, savedOuts map[string]listed) error {
	slot, err := r.slotOf(ctx, archive)
	if err != nil {
		return err
	}
	outName := bucket.SavedOutName(archive.Key, slot)
	out, hasSavedOut := savedOuts[outName]
	if slot != "" && !hasSavedOut {
		return dirstream.DamageError{Err: fmt.Errorf("%.100q, its copy of /out, is missing", outName)}
	}
	if err := r.unpack(ctx, archive, batchinit.CheckpointDir); err != nil {
		return err
	}
	if err := r.promoteNamedBy(ctx, archive, out); err != nil && !isDamaged(err) { // unpacking /out reports its damage
		return err
	}
	r.say(ctx, "resuming from %s", archive.Key)
	if !hasSavedOut {
		if r.hasOut() {
			r.say(ctx, "that checkpoint has no copy of /out from an unfinished run, so /out starts empty")
		}
		return nil
	}
	err = r.unpack(ctx, out, batchinit.OutDir)
	if isDamaged(err) { // the task has this checkpoint by now, so an older one would mix with it
		return presigned.Finalf("%s is damaged: delete %s to resume from an earlier checkpoint", out.Key, archive.Key)
	}
	return err
}

// slotOf returns the slot that a checkpoint's archive names for /out; "" if it names none, or the task needs none.
// The /out of a run that has succeeded is for no other run (rule B4).
func (r *Run) slotOf(ctx context.Context, archive listed) (string, error) {
	if !r.hasOut() {
		return "", nil
	}
	header, err := r.headerOf(ctx, archive)
	if err != nil {
		return "", err
	}
	slot, run, isFinished := strings.Cut(header.Comment, " ")
	isOwn := r.ID != "" && run == r.nameInArchive() // its host was lost at the last moment
	if isFinished && !isOwn || slot != batchinit.SlotA && slot != batchinit.SlotB {
		return "", nil
	}
	return slot, nil
}

func (r *Run) headerOf(ctx context.Context, archive listed) (gzip.Header, error) {
	begin := make([]byte, min(archive.Size, gzipHeaderBytes))
	if _, err := r.s3.get(ctx, bucket.Checkpoint, archive, 0, begin); err != nil {
		return gzip.Header{}, checkpointError(err)
	}
	zipped, err := gzip.NewReader(bytes.NewReader(begin))
	if err != nil {
		return gzip.Header{}, dirstream.DamageError{Err: err}
	}
	return zipped.Header, nil
}

// nameInArchive names the run in a gzip header, which can't hold every ID.
func (r *Run) nameInArchive() string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(r.ID))) }

// checkpointError lets a step be repeated if an archive's host is still saving it: the next try finds a newer one.
func checkpointError(err error) error {
	if errors.Is(err, presigned.ErrChanged) {
		return errors.New("the checkpoint was replaced while it was read")
	}
	return err
}

// isDamaged reports whether an archive arrived, but can't be read. Other failures, such as a full disk, must not
// make a run go back to an older checkpoint.
func isDamaged(err error) bool {
	exit, exited := errors.AsType[*exec.ExitError](err)
	return exited && exit.ExitCode() == batchinit.ExitDamaged || errors.As(err, new(dirstream.DamageError))
}

// unpack changes the task's directory only if the whole archive arrives with the right checksum.
func (r *Run) unpack(ctx context.Context, archive listed, dir string) error {
	to := r.write(ctx, batchinit.Put, dir)
	progress := r.newProgress(ctx, archive.Key)
	err := r.inParallel(ctx, func(p *presigned.Pipeline) error {
		for offset := int64(0); offset < archive.Size; offset += presigned.PieceBytes {
			data, err := p.Buffer(min(presigned.PieceBytes, archive.Size-offset))
			if err != nil {
				return err
			}
			p.Add(data, func() error {
				_, err := r.s3.get(p.Ctx, bucket.Checkpoint, archive, offset, data)
				return err
			}, func() error {
				progress.Add(len(data))
				_, err := to.Write(data)
				return err
			})
		}
		return nil
	})
	unpackErr := to.finish()
	if err != nil {
		return checkpointError(err)
	}
	return unpackErr
}

// saveCheckpoint brings the lease's archives up to date. Until an upload is complete, the bucket keeps the previous one.
func (r *Run) saveCheckpoint(ctx context.Context, request batchinit.SaveRequest) (batchinit.SaveAnswer, error) {
	if err := r.resolveDoubt(ctx); err != nil {
		return batchinit.SaveAnswer{}, err
	}
	began := time.Now()
	answer, err := r.receiver(ctx).Save(ctx, r.completeRequest(request))
	if err != nil || answer.Postponed {
		return answer, err
	}
	return answer, r.finishSave(ctx, answer, began)
}

// completeRequest adds what the bucket has.
func (r *Run) completeRequest(request batchinit.SaveRequest) batchinit.SaveRequest {
	request.Have = batchinit.Copy{Checkpoint: r.state.Checkpoint, Out: r.state.SavedOut, Slot: r.state.Slot}
	request.WithOut = r.state.SavesOut
	return request
}

func (r *Run) receiver(ctx context.Context) batchinit.Receiver {
	return batchinit.Receiver{
		Read: r.read,
		StoreOut: func(slot string, archive io.Reader) error {
			return r.uploadArchive(ctx, object{bucket.SavedOut, slot}, archive)
		},
		StoreCheckpoint: func(archive io.Reader) error { return r.uploadArchive(ctx, ownCheckpoint, archive) },
	}
}

// finishSave promotes the snapshots whose archives have arrived, and records what the bucket has.
func (r *Run) finishSave(ctx context.Context, answer batchinit.SaveAnswer, began time.Time) error {
	// The snapshots are promoted before the doubt is cleared. After a crash in the other order, resolveDoubt wouldn't
	// promote them, and the volumes would stay behind their checkpoint (rule R1).
	if err := r.promote(ctx, r.state.Staged.numbers()); err != nil {
		return err
	}
	if answer.HasCheckpoint || len(r.state.Staged) > 0 {
		r.reporter.savedAt(began)
	}
	r.state.Checkpoint, r.state.SavedOut, r.state.Slot = answer.Copy.Checkpoint, answer.Copy.Out, answer.Copy.Slot
	r.state.Staged = nil
	r.state.InDoubt = false
	return r.save()
}

func (r *Run) uploadArchive(ctx context.Context, o object, archive io.Reader) (err error) {
	r.dropArchiveUpload(ctx) // of an earlier hostd
	defer r.dropArchiveUpload(ctx)
	// The upload's ID is stored before any part is sent, so that the next hostd can abort it. Its parts would otherwise stay
	// in the customer's bucket.
	r.state.UploadSlot = o.name
	r.state.CheckpointUpload, err = r.s3.startUpload(ctx, o)
	if err != nil {
		return err
	}
	if err := r.save(); err != nil {
		return err
	}
	archive, err = r.state.Staged.addTo(archive)
	if err != nil {
		return err
	}
	parts := multipart{ID: r.state.CheckpointUpload}
	err = r.inParallel(ctx, func(p *presigned.Pipeline) error {
		return r.addParts(p, o, archive, checkpointPartBytes, &parts, func() error { return nil })
	})
	if err != nil {
		return err
	}
	if r.hasOlderInit && o == ownCheckpoint && !r.state.VolumesStored { // the checkpoint must not get ahead of the volumes
		if _, err := r.saveMoment(ctx, r.savedVolumes(false), false); err != nil {
			return err
		}
	}
	// From here on, the bucket may have the new archive even if no answer comes. Without this note, the next save could
	// overwrite the copy of /out that the new checkpoint names.
	r.state.InDoubt = true
	if err := r.save(); err != nil {
		return err
	}
	if err := r.s3.completeUpload(ctx, o, parts); err != nil {
		return err
	}
	r.state.CheckpointUpload = ""
	return nil
}

func (r *Run) dropArchiveUpload(ctx context.Context) {
	if r.state.CheckpointUpload == "" {
		return
	}
	o := ownCheckpoint
	if r.state.UploadSlot != "" {
		o = object{bucket.SavedOut, r.state.UploadSlot}
	}
	r.s3.abortUpload(ctx, o, r.state.CheckpointUpload)
	if ctx.Err() == nil { // otherwise the next save aborts it
		r.state.CheckpointUpload = ""
	}
}
