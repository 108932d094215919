package apps

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/filetree"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func identify(in *frame.Invocation, o *frame.JobOptions) localdirs.Run {
	command := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q", o.Image, slices.Concat(o.Entrypoint, o.Command), o.Env, in.CLI.String("in"), repeated(in, "volume")))
	return localdirs.NewRun(fmt.Sprintf("%.8x", command), o.Out)
}

// takeTurn waits until no other command uses the local checkpoint.
func (d *destination) takeTurn(in *frame.Invocation) (endTurn func(), _ error) {
	shared := localdirs.Share(d.Checkpoint)
	endTurn, err := shared.TakeTurn(in.CLI.Context, in.Hint)
	if err != nil {
		return nil, err
	}
	if err := shared.AdoptNotes(in.Deps.CacheDir); err != nil {
		endTurn()
		return nil, frame.Invalidf("", "--checkpoint %q: %v", d.Checkpoint, err)
	}
	return endTurn, nil
}

// isOfRelease06 reports whether release 0.6 has submitted the run. Call it before upgradeRun.
func (d *destination) isOfRelease06() bool { return d.Local.Run.ID == "" && d.Run.Command == "" }

// upgradeRun completes the record of a run that release 0.6 or 0.7 has submitted. The caller has its turn.
func (d *destination) upgradeRun() error {
	if d.Local.Run.ID != "" {
		return nil
	}
	if d.CheckpointNames != nil {
		d.Local.NoteSent(d.Checkpoint, d.Out, d.CheckpointNames)
	}
	_ = os.Remove(filepath.Join(d.Checkpoint, localdirs.NewSavedOutFile)) // its killed client may have left one
	// Release 0.6 has noted no command, so a random one keeps its runs apart.
	d.Local.Run = localdirs.NewRun(cmp.Or(d.Run.Command, rand.Text()), cmp.Or(d.Run.Out, d.Out))
	_, err := d.Local.ChooseSavedOut(d.Checkpoint)
	d.Local.Run.Results = d.SentOut
	return err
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
	if to.Local.IsOvertaken(to.Checkpoint, to.Out) && to.Local.Checkpoint.IsOriginalOf(fetched) {
		kept = fetched.Names() // the run has only read a checkpoint that others have replaced since
	}
	if err != nil || !run.isLate {
		return nil, kept, err
	}
	fetched.Forget(kept)
	isFetched := filetree.OneOf(fetched.Names())
	for _, name := range to.Local.Changes(to.Checkpoint, to.Out, time.UnixMilli(sound.GetCreatedUnixMs())) {
		if isFetched(name) || name == localdirs.SavedOutFile {
			conflicts = append(conflicts, name)
		}
	}
	return conflicts, kept, nil
}
