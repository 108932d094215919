package transfer

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/internal/volume/remote"
)

// A checkpoint in the customer's bucket and volumes in the region's are committed as one, in three steps (rule R1):
//
//  1. The volumes get salvaged snapshots, from which no task starts.
//  2. The archives, whose headers name those snapshots, replace the previous ones. This step decides.
//  3. The servers promote the snapshots. If the host fails before that, the next task that resumes from the archives does it.

// unknownFingerprint matches no directory, so the next save sends new archives.
const unknownFingerprint = "unknown"

// An archive lists its snapshots in the file name of its gzip header, such as snapshots-12-13.tar. Python's tarfile
// can't stream an archive whose header has an extra field.
const stagedPrefix, stagedSuffix = "snapshots", ".tar"

// staged has the salvaged snapshots that wait for their archives, by their volumes' names.
type staged map[string]uint64

func stagedIn(saved remote.Saved) staged {
	s := staged{}
	for name, snapshot := range saved.Snapshots {
		if snapshot.GetSalvaged() {
			s[name] = snapshot.GetId()
		}
	}
	return s
}

func (s staged) numbers() []uint64 { return slices.Sorted(maps.Values(s)) }

// describe continues a sentence about a checkpoint that wasn't saved.
func (s staged) describe() string {
	var names []string
	for name, number := range s {
		if !volume.IsTemporary(name) {
			names = append(names, fmt.Sprint(name, "@", number))
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return "; the volumes stay as they were, and their later files are in " + strings.Join(names, ", ")
}

// addTo returns an archive with the snapshots in its header.
func (s staged) addTo(archive io.Reader) (io.Reader, error) {
	const fixedBytes, flagsOffset, hasName = 10, 3, 1 << 3 // RFC 1952
	if len(s) == 0 {
		return archive, nil
	}
	header := make([]byte, fixedBytes)
	if _, err := io.ReadFull(archive, header); err != nil {
		return nil, err
	}
	header[flagsOffset] |= hasName
	header = append(header, stagedPrefix...)
	for _, number := range s.numbers() {
		header = fmt.Append(header, "-", number)
	}
	header = append(header, stagedSuffix+"\x00"...)
	return io.MultiReader(bytes.NewReader(header), archive), nil
}

// snapshotsIn returns the numbers that addTo has put in a header.
func snapshotsIn(header gzip.Header) (numbers []uint64) {
	list, isList := strings.CutPrefix(strings.TrimSuffix(header.Name, stagedSuffix), stagedPrefix)
	for text := range strings.SplitSeq(list, "-") {
		number, err := strconv.ParseUint(text, 10, 64)
		if isList && err == nil && len(numbers) < volume.MountsMax {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// spansBuckets reports whether the task has a checkpoint in the customer's bucket, and writable volumes.
func (r *Run) spansBuckets() bool {
	return r.Config.CheckpointEvery > 0 && len(r.savedVolumes(false)) > 0
}

// restoreBeforeVolumes restores the checkpoint that decides the volumes' newest snapshots.
func (r *Run) restoreBeforeVolumes(ctx context.Context) error {
	// This task becomes the volumes' writer before it reads the checkpoint. Otherwise the previous writer could finish
	// another save in between, and the volumes would be ahead of the checkpoint.
	for _, v := range r.savedVolumes(true) {
		if err := v.Begin(ctx); err != nil {
			return fmt.Errorf("%s: %w", v.mount.Path, err)
		}
	}
	if err := repeat(ctx, r.restoreCheckpoint); err != nil {
		return fmt.Errorf("--checkpoint: %w", err)
	}
	r.state.Checkpoint = unknownFingerprint // a lost host may still replace its archives, so this lease needs its own
	return nil
}

// receiveArchives does the second and third step for a running command.
func (r *Run) receiveArchives(ctx context.Context, archives io.Reader, began time.Time) error {
	answer, err := r.receiver(ctx).Receive(archives)
	if err != nil {
		return fmt.Errorf("--checkpoint: %w", err)
	}
	return r.finishSave(ctx, answer, began)
}

func (r *Run) promote(ctx context.Context, snapshots []uint64) error {
	if len(snapshots) == 0 {
		return nil
	}
	v := r.savedVolumes(false)[0]
	if r.state.Loaded {
		v.outlastOutages()
	}
	return v.Promote(ctx, snapshots)
}

// promoteNamedBy promotes the snapshots that a checkpoint's archives name. The archive of /out may be zero.
func (r *Run) promoteNamedBy(ctx context.Context, archives ...listed) error {
	for _, archive := range archives {
		if !r.spansBuckets() || archive.Key == "" {
			continue
		}
		header, err := r.headerOf(ctx, archive)
		if err == nil {
			err = r.promote(ctx, snapshotsIn(header))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// resolveDoubt finds out how an interrupted save has ended, and finishes it if its archives have arrived.
func (r *Run) resolveDoubt(ctx context.Context) error {
	if !r.state.InDoubt {
		return nil
	}
	r.dropArchiveUpload(ctx) // so that it can't arrive later
	newest, savedOuts, err := r.newestCheckpoints(ctx)
	if err == nil && len(newest) > 0 {
		r.state.Slot, err = r.slotOf(ctx, newest[0])
		if err == nil {
			err = r.promoteNamedBy(ctx, newest[0], savedOuts[bucket.SavedOutName(newest[0].Key, r.state.Slot)])
		}
	}
	if err != nil && !isDamaged(err) { // a damaged archive is another host's
		return err
	}
	r.state.Checkpoint = unknownFingerprint
	r.state.SavedOut = unknownFingerprint
	r.state.InDoubt = false
	return r.save()
}

// resolveDoubtBriefly comes before the volumes' last save, which must not wait for the customer's bucket.
func (r *Run) resolveDoubtBriefly(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_ = r.resolveDoubt(ctx) // the last checkpoint tries again
}
