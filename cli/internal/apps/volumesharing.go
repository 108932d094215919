package apps

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/filetree"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func identify(in *frame.Invocation, o *frame.JobOptions) localdirs.Run {
	command := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q", o.Image, slices.Concat(o.Entrypoint, o.Command), o.Env, in.CLI.String("in"), repeated(in, "volume")))
	run := localdirs.Run{Command: fmt.Sprintf("%.8x", command), Out: o.Out, Submitted: time.Now()}
	if isLocalDir(o.Out) {
		run.Out, _ = filepath.Abs(o.Out) // without a current directory, the transfer fails too
	}
	return run
}

func (d destination) shared(in *frame.Invocation) localdirs.Shared {
	return localdirs.Share(in.Deps.CacheDir, d.Checkpoint)
}

// lockCheckpoint holds the lock until the command ends.
func (d destination) lockCheckpoint(in *frame.Invocation, isExclusive bool) error {
	unlock, err := d.shared(in).Lock(isExclusive)
	if err != nil {
		return frame.Invalidf("wait for that command, or give this run its own directory; detached runs can share one", "--checkpoint %q: %v", d.Checkpoint, err)
	}
	in.AtEnd(unlock)
	return nil
}

// claimCheckpoint gives a local checkpoint the copy of /out that a new run needs. The caller has taken its turn.
func (d *destination) claimCheckpoint(in *frame.Invocation, savesWhileRunning bool) error {
	shared := d.shared(in)
	shared.AdoptMoved(d.Run)
	results, isLacking := shared.ResultsToResume(d.Run)
	savesOut := savesWhileRunning && d.Run.Out != ""
	if savesOut || isLacking {
		if err := d.lockCheckpoint(in, savesOut); err != nil {
			return err
		}
	}
	if savesOut && shared.HasOthersOnlyCopy(d.Run) {
		return frame.Invalidf("resume that run or `joule wait` for it first, or use --detach or a copy of the directory",
			"--checkpoint %q: this run would replace the only copy of /out of a run whose client was killed", d.Checkpoint)
	}
	if isLacking && d.HasBucketOut {
		return frame.Invalidf("resume with `joule retry`, or give another --out; to overwrite the results, remove "+shared.NotesFile(),
			"--checkpoint %q: another run has replaced its copy of /out, so this run would overwrite the unfinished results in %s", d.Checkpoint, d.Run.Out)
	}
	if isLacking && len(localdirs.TakeInventory(d.Out, results)) > 0 {
		in.Hint("other runs have used %s, so /out starts with the unfinished results in %s", d.Checkpoint, d.Out)
		if err := batch.SaveOut(d.Checkpoint, d.Out, results); err != nil {
			return frame.Invalidf("", "--checkpoint %q: %v", d.Checkpoint, err)
		}
		shared.NoteRebuilt(d.Run)
	}
	if savesOut {
		shared.NoteAttached(d.Run)
	}
	if err := localdirs.ExpectResults(d.Checkpoint, d.Out); err != nil {
		return frame.Invalidf("", "--checkpoint %q: %v", d.Checkpoint, err)
	}
	d.SentOut = shared.NoteStart(&d.Run)
	return nil
}

// listCheckpoint lists a snapshot's /checkpoint.
func (vs *volumes) listCheckpoint(volumeName string, s *joulev1.VolumeSnapshot) (entries localdirs.Inventory, _ error) {
	manifest, err := vs.remote(volumeName, "--checkpoint").Files(vs.in.CLI.Context, s)
	if err != nil {
		return nil, frame.Failf(exitcode.Incomplete, "", "--checkpoint: %w", err)
	}
	for _, e := range manifest.Entries {
		if name, isBelow := strings.CutPrefix(e.Name, bucket.Checkpoint+"/"); isBelow {
			link := filetree.RelativeLink(bucket.Checkpoint, name, e.Link)
			entries = append(entries, localdirs.Noted{Name: []byte(name), Type: e.Mode.Type(), ModTime: e.ModTime, Link: []byte(link)})
		}
	}
	return entries, nil
}

// localChanges classifies the files that others have changed in a local checkpoint. The checkpoint isn't fetched if there are
// conflicts. When `joule wait` fetches a rescued run, every change is one. Otherwise only a newer file that the fetch
// would replace is a conflict, and a file is kept if the run hasn't changed it.
func (vs *volumes) localChanges(run *endedRun, sound *joulev1.VolumeSnapshot) (conflicts, kept []string, err error) {
	to := run.to
	if to.Checkpoint == "" {
		return nil, nil, nil
	}
	changed := to.Local.OthersFiles(to.Checkpoint, to.Out)
	if run.rescuedBy != 0 && run.isLate {
		return changed, nil, nil
	}
	contested := to.Local.Contested(to.Checkpoint)
	var fetched localdirs.Inventory
	if len(changed) > 0 || len(contested) > 0 {
		fetched, err = vs.listCheckpoint(run.mount.Name, sound)
	}
	kept = contested.UnchangedIn(fetched)
	if err != nil || !run.isLate {
		return nil, kept, err
	}
	fetched.Forget(kept)
	isFetched := filetree.OneOf(fetched.Names())
	for _, name := range to.Local.Changes(to.Checkpoint, to.Out, time.UnixMilli(sound.GetCreatedUnixMs())) {
		if isFetched(name) || name == localdirs.SavedOutFile && !to.shared(vs.in).CanReplaceSavedOut() {
			conflicts = append(conflicts, name)
		}
	}
	return conflicts, kept, nil
}

// overwriteFile gives a file in one directory the content and time that it has in another.
func overwriteFile(toDir, fromDir, name string) error {
	from, err := os.Open(filepath.Join(fromDir, name))
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	info, err := from.Stat()
	if err != nil {
		return err
	}
	path := filepath.Join(toDir, name)
	_ = os.Remove(path) // it may be read-only. If it stays, the next call fails
	to, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, info.Mode().Perm())
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Close(), os.Chtimes(path, time.Time{}, info.ModTime()))
}
