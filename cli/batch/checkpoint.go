package batch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/exitcode"
)

// sendCheckpoint sends the local checkpoint and its /out, as one save has left them.
func (a *attempt) sendCheckpoint(ctx context.Context) error {
	d := a.spec.checkpointDir()
	endTurn := localdirs.Share(d.local).TakeTurnSoon()
	defer endTurn()
	if err := localdirs.CheckComplete(d.local); err != nil {
		return err
	}
	archives, err := a.local.ChooseSavedOut(d.local)
	if err != nil {
		return err
	}
	names, _ := CheckpointNames(d.local) // sending it reports an error
	a.local.NoteSent(d.local, a.spec.Out, names)
	source, release := localdirs.LinkCopy(d.local, endTurn)
	defer release()
	d.local = source
	if err := retry(ctx, func() error { return a.send(ctx, d) }); err != nil {
		return err
	}
	a.local.WarnOfSent(source, a.spec.Out, func(format string, args ...any) {
		a.printStatus("%s: %s", a.name, fmt.Sprintf(format, args...))
	})
	if a.spec.Out == "" {
		return retry(ctx, func() error { return a.noteFingerprint(ctx) })
	}
	if err := a.sendSavedOut(ctx, source, archives); err != nil {
		return fmt.Errorf("its copy of /out (%s): %w", strings.Join(archives, ", "), err)
	}
	return nil
}

// sendSavedOut restores the /out that belongs to a checkpoint.
func (a *attempt) sendSavedOut(ctx context.Context, checkpoint string, archives []string) error {
	if len(archives) == 0 {
		return nil
	}
	if len(archives) == 1 && !a.local.MayHaveNewerResults() {
		return retry(ctx, func() error {
			archive, err := os.OpenInRoot(checkpoint, archives[0]) // a host may have made it a link
			if err != nil {
				return err
			}
			defer func() { _ = archive.Close() }()
			return a.request(ctx, archive, io.Discard, batchinit.Put, batchinit.OutDir)
		})
	}
	merged, err := os.MkdirTemp("", "joule-out-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(merged) }()
	if err := a.local.UnpackOut(checkpoint, archives, merged); err != nil {
		return err
	}
	return retry(ctx, func() error { return a.send(ctx, dir{name: bucket.Out, local: merged}) })
}

// noteFingerprint keeps a run without an /out from writing back a checkpoint that it has only read. Another run may be saving there.
func (a *attempt) noteFingerprint(ctx context.Context) error {
	const bytesMax = 128
	return a.read(ctx, batchinit.Fingerprint, batchinit.CheckpointDir, func(answer io.Reader) error {
		text, err := io.ReadAll(io.LimitReader(answer, bytesMax))
		a.saved.Checkpoint = string(text)
		return err
	})
}

// dropSavedOut keeps the results of a run that has succeeded out of the next run with its checkpoint (rule B4).
func (f *follower) dropSavedOut() error {
	if !isLocal(f.spec.Checkpoint) || f.spec.Out == "" {
		return nil
	}
	if err := f.inTurn(f.local.DropOut); err != nil {
		return &Error{exitcode.Incomplete, f.spec.checkpointDir().wrapError(err)}
	}
	return nil
}

// inTurn changes the local checkpoint while no other command does.
func (f *follower) inTurn(change func(checkpoint string) error) error {
	endTurn := localdirs.Share(f.spec.Checkpoint).TakeTurnSoon()
	defer endTurn()
	return change(f.spec.Checkpoint)
}

// saveCheckpoint fetches what has changed of the checkpoint and its /out. It also returns the names that it refused to make.
func (a *attempt) saveCheckpoint(ctx context.Context, request batchinit.SaveRequest) (answer batchinit.SaveAnswer, refused []string, err error) {
	dir := a.spec.Checkpoint
	removed, _ := a.local.RemovedOrOverwritten(dir)
	lacksOut := a.saved.Slot != "" && !a.local.HasSavedOut(dir)
	if len(removed) > 0 || lacksOut { // the task sends only what this client doesn't claim to have
		a.saved = batchinit.Copy{}
	}
	request.Have, request.WithOut = a.saved, a.spec.Out != ""
	arriving := a.local.ArrivingOut(dir)
	defer func() { _ = os.Remove(arriving) }()
	hasNewOut := false
	receiver := batchinit.Receiver{
		Read: a.read,
		StoreOut: func(_ string, archive io.Reader) error {
			hasNewOut = true
			return localdirs.WriteArchive(arriving, archive)
		},
		StoreCheckpoint: func(archive io.Reader) (err error) {
			refused, err = a.storeCheckpoint(archive, hasNewOut)
			return err
		},
	}
	answer, err = receiver.Save(ctx, request)
	if err == nil && answer.HasOut && !answer.HasCheckpoint {
		err = a.inTurn(a.local.KeepOut)
	}
	if err == nil && answer.HasCheckpoint && answer.Copy.Slot == "" { // no /out belongs to this checkpoint
		err = a.inTurn(a.local.DropOut)
	}
	if err != nil {
		return answer, nil, err
	}
	a.saved = answer.Copy
	return answer, refused, nil
}

// storeCheckpoint replaces the local checkpoint and the run's saved /out.
func (a *attempt) storeCheckpoint(archive io.Reader, hasNewOut bool) (refused []string, _ error) {
	dir := a.spec.Checkpoint
	marker := a.local.Marker(dir)
	var kept []string
	endTurn := func() {}
	defer func() { endTurn() }()
	got, err := dirstream.UnpackFromTask(archive, dir, a.spec.checkpointDir().name, func(stage string, names []string) ([]string, error) {
		endTurn = localdirs.Share(dir).TakeTurnSoon()
		kept = a.local.Contested(dir).UnchangedIn(localdirs.TakeInventory(stage, names))
		leadsToOwn := localdirs.LeadsToOwn(dir, dir)
		own := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !leadsToOwn(name) })
		if len(own) > 0 {
			a.printStatus("%s: %s", a.name, localdirs.OwnNameWarning(own[0]))
		}
		return slices.Concat(kept, own), marker.Set()
	})
	if err != nil { // it has changed nothing
		return nil, errors.Join(err, marker.Undo())
	}
	err = a.local.NoteFetched(dir, got.Names, kept)
	if hasNewOut {
		err = errors.Join(err, a.local.KeepOut(dir))
	} else {
		err = errors.Join(err, a.local.UpdateSavedRun(dir))
	}
	a.local.Store()
	if err != nil {
		return nil, err
	}
	return got.Refused, marker.Remove()
}

// saveWhileRunning reports a failure, and leaves it to the next copy.
func (a *attempt) saveWhileRunning(ctx context.Context) {
	answer, refused, err := a.saveCheckpoint(ctx, batchinit.SaveRequest{})
	switch {
	case ctx.Err() != nil:
	case err != nil && a.hasCommandEnded(ctx): // its end has broken the copy off, and the last copy follows
	case err != nil:
		a.printStatus("%s: no new checkpoint was saved: %v", a.name, err)
	case answer.Skipped != "":
		a.printStatus("%s: no new checkpoint was saved: %s", a.name, answer.Skipped)
	case len(refused) > 0:
		a.printStatus("%s: --checkpoint: %v", a.name, refusedLinks(refused))
	}
}

// saveLastCheckpoint reports whether the init wants the results fetched first.
func (a *attempt) saveLastCheckpoint(ctx context.Context, request batchinit.SaveRequest) (postponed bool, _ error) {
	if !isLocal(a.spec.Checkpoint) {
		return false, nil
	}
	var answer batchinit.SaveAnswer
	err := fetchAtEnd(ctx, func() (refused []string, err error) {
		answer, refused, err = a.saveCheckpoint(ctx, request)
		return refused, err
	})
	if answer.Skipped != "" {
		a.printStatus("%s: the previous checkpoint stays: %s", a.name, answer.Skipped)
	}
	if _, overwritten := a.local.RemovedOrOverwritten(a.spec.Checkpoint); len(overwritten) > 0 && !answer.Postponed {
		a.printStatus("%s: --checkpoint: kept the local files that changed after the run had saved them (%d, such as %.200q)", a.name, len(overwritten), overwritten[0])
	}
	return answer.Postponed, a.spec.checkpointDir().wrapError(err)
}
