package batch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/exitcode"
)

// sendCheckpoint sends the local checkpoint and its /out, as one save has left them.
func (a *attempt) sendCheckpoint(ctx context.Context) error {
	d := a.spec.checkpointDir()
	endTurn := localdirs.Share(a.local.CacheDir, d.local).TakeTurnSoon()
	defer endTurn()
	if err := localdirs.CheckComplete(d.local); err != nil {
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
	if err := retry(ctx, func() error { return a.sendSavedOut(ctx, source) }); err != nil {
		return fmt.Errorf("%s: %w", localdirs.SavedOutFile, err)
	}
	return nil
}

// sendSavedOut restores the /out that belongs to a checkpoint, if there are both.
func (a *attempt) sendSavedOut(ctx context.Context, dir string) error {
	entries, err := os.ReadDir(dir)
	hasCheckpoint := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !IsSavedOut(e.Name()) })
	if err != nil || !hasCheckpoint {
		return err
	}
	archive, err := os.OpenInRoot(dir, localdirs.SavedOutFile) // a host may have made it a link
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = archive.Close() }()
	return a.request(ctx, archive, io.Discard, batchinit.Put, batchinit.OutDir)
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
func (s *Spec) dropSavedOut() error {
	if !isLocal(s.Checkpoint) || s.Out == "" {
		return nil
	}
	err := os.Remove(filepath.Join(s.Checkpoint, localdirs.SavedOutFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return &Error{exitcode.Incomplete, s.checkpointDir().wrapError(err)}
	}
	return nil
}

// saveCheckpoint fetches what has changed of the checkpoint and its /out. It also returns the names that it refused to make.
func (a *attempt) saveCheckpoint(ctx context.Context, request batchinit.SaveRequest) (answer batchinit.SaveAnswer, refused []string, err error) {
	dir := a.spec.Checkpoint
	saved, fresh := filepath.Join(dir, localdirs.SavedOutFile), filepath.Join(dir, localdirs.NewSavedOutFile)
	if removed, _ := a.local.RemovedOrOverwritten(dir); len(removed) > 0 {
		a.saved = batchinit.Copy{}
		_ = os.MkdirAll(dir, 0o777) // if it can't be made, the copy fails
	}
	request.Have, request.WithOut = a.saved, a.spec.Out != ""
	if request.WithOut { // otherwise the file is another run's
		defer func() { _ = os.Remove(fresh) }()
	}
	hasNewOut := false
	receiver := batchinit.Receiver{
		Read: a.read,
		StoreOut: func(_ string, archive io.Reader) error {
			hasNewOut = true
			return writeArchive(fresh, archive)
		},
		StoreCheckpoint: func(archive io.Reader) (err error) {
			refused, err = a.storeCheckpoint(archive, hasNewOut)
			return err
		},
	}
	answer, err = receiver.Save(ctx, request)
	if err == nil && answer.HasOut && !answer.HasCheckpoint {
		err = os.Rename(fresh, saved)
	}
	if err != nil {
		return answer, nil, err
	}
	if request.WithOut && answer.HasCheckpoint && answer.Copy.Slot == "" {
		_ = os.Remove(saved) // there may be none
	}
	a.saved = answer.Copy
	return answer, refused, nil
}

// storeCheckpoint replaces the local checkpoint and its copy of /out.
func (a *attempt) storeCheckpoint(archive io.Reader, hasNewOut bool) (refused []string, _ error) {
	dir := a.spec.Checkpoint
	marker := a.local.Marker(dir)
	var kept []string
	endTurn := func() {}
	defer func() { endTurn() }()
	got, err := dirstream.UnpackFromTask(archive, dir, a.spec.checkpointDir().name, func(stage string, names []string) ([]string, error) {
		endTurn = localdirs.Share(a.local.CacheDir, dir).TakeTurnSoon()
		kept = a.local.Contested(dir).UnchangedIn(localdirs.TakeInventory(stage, names))
		return append(slices.Clip(kept), localdirs.ResultsFile), marker.Set()
	})
	if err != nil { // it has changed nothing
		return nil, errors.Join(err, marker.Undo())
	}
	if hasNewOut {
		err = os.Rename(filepath.Join(dir, localdirs.NewSavedOutFile), filepath.Join(dir, localdirs.SavedOutFile))
	} else if a.spec.Out == "" && !a.local.HasOthersCopy(dir) { // the copy of /out belongs to the previous checkpoint
		err = os.RemoveAll(filepath.Join(dir, localdirs.SavedOutFile))
	}
	err = errors.Join(err, a.local.NoteFetched(dir, got.Names, kept))
	a.local.Store()
	if err != nil {
		return nil, err
	}
	return got.Refused, marker.Remove()
}

// writeArchive stores a host's archive unread. It replaces a link that a host may have put under that name.
func writeArchive(path string, archive io.Reader) error {
	_ = os.Remove(path) // if it stays, the next call fails
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	n, err := io.Copy(f, io.LimitReader(archive, dirstream.MaxBytes+1))
	if n > dirstream.MaxBytes {
		err = dirstream.ErrTooLarge
	}
	return errors.Join(err, f.Close())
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
