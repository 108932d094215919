package apps

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// fetchDirs copies the last /out that a run has saved, and its newest sound checkpoint.
func (vs *volumes) fetchDirs(run *endedRun, outDir string) error {
	if outDir == "" && run.to.Checkpoint == "" {
		return nil
	}
	last, sound, err := vs.snapshotsOf(run)
	if last == nil {
		return err
	}
	run.to.remember(vs.in, run.mount.Name) // first, so that a download that breaks off can be repeated
	defer func() { run.to.remember(vs.in, run.mount.Name) }()

	run.isIncomplete = run.mount.Path == "/"+bucket.Checkpoint && run.to.Checkpoint == "" // another machine has submitted it
	err = vs.fetchInTurn(run, last, sound, outDir)
	if run.isIncomplete {
		vs.in.Hint("%s: some of its files are only in volume %s: `joule volume get` fetches them, and `joule volume remove` frees their space", run.name, run.mount.Name)
	} else if !lacksFiles(err) {
		vs.confirmFetch(run.mount.Name, last)
	}
	return err
}

// snapshotsOf is chooseSnapshots for the run's volume as it is now.
func (vs *volumes) snapshotsOf(run *endedRun) (last, sound *joulev1.VolumeSnapshot, _ error) {
	found, err := vs.list(run.mount.Name)
	if err != nil && frame.ExitCode(err) != frame.ExitNotFound {
		return nil, nil, err
	}
	last, sound = run.chooseSnapshots(found.GetVolumes())
	if last == nil && run.mustHaveFiles {
		return nil, nil, frame.Failf(exitcode.Incomplete, "", "its files aren't in the region's bucket: they have expired, were removed, or never arrived")
	}
	return last, sound, nil
}

// fetchInTurn fetches without disturbing the other commands that use the local checkpoint.
func (vs *volumes) fetchInTurn(run *endedRun, last, sound *joulev1.VolumeSnapshot, outDir string) error {
	if run.to.Checkpoint == "" {
		return vs.fetchSnapshots(run, last, sound, outDir)
	}
	shared := localdirs.Share(run.to.Checkpoint)
	staysInOldFormat := run.to.isOfRelease06() && !shared.HasState()
	endTurn, err := run.to.takeTurn(vs.in)
	if err != nil {
		return err
	}
	defer endTurn()
	if err := run.to.upgradeRun(); err != nil {
		return err
	}
	run.to.remember(vs.in, run.mount.Name) // with its new ID, or the next fetch would take this one's marker for another run's
	err = vs.fetchSnapshots(run, last, sound, outDir)
	if staysInOldFormat {
		shared.RevertToOldFormat(vs.in.Deps.CacheDir, run.to.Local.Run.ID)
	}
	return err
}

func (vs *volumes) fetchSnapshots(run *endedRun, last, sound *joulev1.VolumeSnapshot, outDir string) error {
	changed, kept, err := vs.localChanges(run, sound)
	if err != nil {
		return err
	}
	hasLaterAttempt := run.rescuedFrom != "" && run.rescuedFrom != run.to.Local.Alloc
	results, err := vs.getOut(run, last, outDir, len(changed) == 0 && !hasLaterAttempt)
	if sound != nil && sound.Id == run.to.Fetched && len(run.to.Local.Checkpoint.Changed(run.to.Checkpoint)) > 0 {
		vs.in.Hint("%s: %s differs from this run's checkpoint; `joule volume get %s@%d DIR` puts the checkpoint in DIR/checkpoint",
			run.name, run.to.Checkpoint, run.mount.Name, sound.Id)
	}
	if run.to.Checkpoint == "" || sound == nil || sound.Id == run.to.Fetched || hasLaterAttempt {
		return err
	}
	if len(changed) > 0 {
		run.isIncomplete = true
		vs.in.Hint("%s: its checkpoint wasn't fetched, because %s has local changes: %.500q; `joule volume get %s@%d DIR` puts it in DIR/checkpoint",
			run.name, run.to.Checkpoint, someOf(changed), run.mount.Name, sound.Id)
		return err
	}
	if run.needsSavedOut(outDir) && lacksFiles(err) { // the previous checkpoint stays, with its own /out
		return err
	}
	err = errors.Join(err, vs.getCheckpoint(run, sound, last, results, kept))
	if err == nil {
		run.to.Fetched = sound.Id
	}
	return err
}

// chooseSnapshots returns the run's last snapshot, and its last one that isn't salvaged. Both may be nil.
func (run *endedRun) chooseSnapshots(volumes []*joulev1.Volume) (last, sound *joulev1.VolumeSnapshot) {
	for _, v := range volumes {
		for _, s := range v.Snapshots {
			if run.rescuedBy != 0 && s.LeaseId != run.rescuedBy {
				continue
			}
			wasSentFromHere := s.LeaseId == 0 && !run.hasSucceeded
			if !wasSentFromHere && s.Id > last.GetId() {
				last = s
			}
			if !s.Salvaged {
				sound = s
			}
		}
	}
	return last, sound
}

func (run *endedRun) at(s *joulev1.VolumeSnapshot) volume.Mount {
	m := run.mount
	m.Snapshot = s.Id
	return m
}

// needsSavedOut reports whether the local checkpoint gets a copy of /out (rule B4).
func (run *endedRun) needsSavedOut(outDir string) bool {
	return (outDir != "" || run.to.HasBucketOut) && !run.hasSucceeded
}

// getOut fetches /out. If no other run or attempt has come after it, it removes the files of an attached run's earlier attempt.
func (vs *volumes) getOut(run *endedRun, last *joulev1.VolumeSnapshot, dir string, isLatest bool) (*volume.Copy, error) {
	local, results := &run.to.Local, &volume.Copy{Dir: dir, Under: bucket.Out, Skip: localdirs.LeadsToOwn(run.to.Checkpoint, dir)}
	if run.keepsNewer {
		results.KeepAfter = time.UnixMilli(cmp.Or(run.endedUnixMs, last.CreatedUnixMs))
	}
	if run.keepsNewer || !run.isLate {
		results.KeepIfNewer = local.ContestedResults(dir) // another run may have finished them
	}
	err := vs.getDir(run, last, results)
	if err := localdirs.NoteResults(run.to.Checkpoint, dir, results.Names); err != nil {
		vs.in.Hint("%s: %v", run.name, err)
	}
	wasGiven := filetree.OneOf(slices.Concat(local.Run.Results, local.Run.Kept).Names())
	if slices.ContainsFunc(results.Kept, func(name string) bool { return !wasGiven(name) }) { // the run has made these itself
		run.isIncomplete = true
	}
	if run.to.Checkpoint != "" && dir != "" && dir == run.to.Out && !lacksFiles(err) {
		local.NoteOut(results.Names, results.Kept)
	}
	replacesEarlier := run.rescuedBy != 0 && isLatest && dir != "" && dir == run.to.Out
	if lacksFiles(err) || !replacesEarlier {
		return results, err
	}
	local.Out.Forget(results.Kept)
	if err := local.Out.Replace(dir, results.Names); err != nil {
		return results, err
	}
	return results, err
}

// getCheckpoint replaces the local checkpoint, and the run's saved /out. It leaves the kept files as they are.
func (vs *volumes) getCheckpoint(run *endedRun, sound, last *joulev1.VolumeSnapshot, results *volume.Copy, kept []string) error {
	dir, local, needsOut := run.to.Checkpoint, &run.to.Local, run.needsSavedOut(results.Dir)
	failed := func(err error) error {
		if needsOut {
			return errors.Join(err, batch.ErrOutNotSaved)
		}
		return err
	}
	innerResults := localdirs.ResultsIn(dir, results.Dir, slices.Concat(results.Names, results.Kept))
	local.Checkpoint.Forget(innerResults)
	isResult, isKept := filetree.OneOf(innerResults), filetree.OneOf(kept)
	replaced := 0 // counts the checkpoint's files that results have replaced
	ownName, leadsToOwn := "", localdirs.LeadsToOwn(dir, dir)
	checkpoint := &volume.Copy{Dir: dir, Under: bucket.Checkpoint, Skip: func(name string) bool {
		if isResult(name) {
			replaced++
		}
		isOwn := leadsToOwn(name)
		if isOwn {
			ownName = name
		}
		return isOwn || isResult(name) || isKept(name)
	}}
	marker := local.Marker(dir)
	checkpoint.BeforeInstall = marker.Set
	getErr := vs.getDir(run, sound, checkpoint)
	if lacksFiles(getErr) {
		return failed(errors.Join(getErr, marker.Undo()))
	}
	if ownName != "" {
		vs.in.Hint("%s: %s", run.name, localdirs.OwnNameWarning(ownName))
	}
	if err := local.NoteFetched(dir, checkpoint.Names, kept); err != nil {
		return failed(err)
	}
	var err error
	if needsOut && len(local.Checkpoint)+replaced > 0 { // an empty checkpoint has no /out
		err = vs.saveOutOfCheckpoint(run, sound, last, results)
	} else {
		err = local.DropOut(dir)
	}
	if err != nil {
		return failed(err)
	}
	return errors.Join(getErr, marker.Remove()) // it may have skipped links
}

// getDir fetches one of a run's directories, if it has a place here.
func (vs *volumes) getDir(run *endedRun, s *joulev1.VolumeSnapshot, c *volume.Copy) error {
	if c.Dir == "" {
		return nil
	}
	_, err := vs.get(run.at(s), c)
	if err == nil {
		vs.in.Hint("%s: /%s is in %s", run.name, c.Under, c.Dir)
	}
	if err == nil && len(c.Kept) > 0 {
		vs.in.Hint("%s: newer files stay as they are: %.500q; `joule wait --out DIR` replaces them", run.name, someOf(c.Kept))
	}
	return err
}

// saveOutOfCheckpoint gives the local checkpoint the /out of its own snapshot. results has that of the last one.
func (vs *volumes) saveOutOfCheckpoint(run *endedRun, sound, last *joulev1.VolumeSnapshot, results *volume.Copy) error {
	if sound != last || len(results.Kept) > 0 || results.Dir == "" {
		dir, err := os.MkdirTemp("", "joule-out-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }()
		results = &volume.Copy{Dir: dir, Under: bucket.Out, KeepsModes: true}
		_, err = vs.get(run.at(sound), results)
		if lacksFiles(err) {
			return err
		}
		if err != nil {
			vs.in.Hint("%s: the checkpoint's copy of /out: %v", run.name, err)
		}
	}
	local, checkpoint := &run.to.Local, run.to.Checkpoint
	arriving := local.ArrivingOut(checkpoint)
	defer func() { _ = os.Remove(arriving) }()
	if err := localdirs.PackOut(arriving, results.Dir, results.Names); err != nil {
		return err
	}
	// The snapshot's time says which archive is the newest, in whatever order the runs are fetched.
	if err := os.Chtimes(arriving, time.Time{}, time.UnixMilli(sound.CreatedUnixMs)); err != nil {
		return err
	}
	return local.KeepOut(checkpoint)
}
