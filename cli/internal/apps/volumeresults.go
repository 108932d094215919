package apps

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A detached run's local --out and --checkpoint go to one volume, run.RANDOM.NAME, where NAME is the last part of --out.
// The paths themselves stay on the machine that knows them, so that nobody else can choose where files are written.

// destination is where this machine wants a run's directories.
type destination struct {
	Out, Checkpoint string
	WorkDir         string // in which the run was submitted
	HasBucketOut    bool   // --out is a URL, but an unfinished run's checkpoint needs its copy of /out all the same

	Local   localdirs.Record
	Fetched uint64 // the snapshot that Checkpoint has got; a later run may have changed the directory since

	// Only upgradeRun reads these. Release 0.6 has the first in place of Local, and 0.7 has the others in place of Local.Run.
	CheckpointNames []string            `json:",omitempty"`
	Run             localdirs.Run       `json:",omitzero"`
	SentOut         localdirs.Inventory `json:",omitempty"`
}

func destinationFile(in *frame.Invocation, name string) string {
	return filepath.Join(cmp.Or(in.Deps.CacheDir, os.DevNull), "results", name)
}

func (d destination) remember(in *frame.Invocation, name string) {
	for _, dir := range []*string{&d.Out, &d.Checkpoint} {
		if *dir != "" {
			*dir, _ = filepath.Abs(*dir)
		}
	}
	file := destinationFile(in, name)
	text, _ := json.Marshal(d) // plain fields can't fail
	if os.MkdirAll(filepath.Dir(file), 0o700) == nil {
		_ = atomicfile.Write(file, text, 0o600) // without it, this is like any other machine
	}
}

func recall(in *frame.Invocation, name string) (d destination) {
	text, _ := os.ReadFile(destinationFile(in, name))
	_ = json.Unmarshal(text, &d) // another machine may have submitted the run
	d.Local.Sent = slices.Clone(d.Local.Checkpoint)
	return d
}

func isPlainName(name string) bool { return volume.CheckName(name) == nil && !volume.IsTemporary(name) }

// prepareResults replaces a run's local --out and --checkpoint by a volume, and stores the checkpoint in it.
func (vs *volumes) prepareResults(o *frame.JobOptions, m volume.Mount, d *destination, endTurn func()) error {
	if d.Out != "" {
		o.Out, o.ResultDirs = "", append(o.ResultDirs, bucket.Out)
	}
	if d.Checkpoint != "" {
		o.Checkpoint, o.ResultDirs = "", append(o.ResultDirs, bucket.Checkpoint)
		d.Local.NoteSent(d.Checkpoint, d.Out, nil) // sets HasOutInside, even if there is nothing to send
	}
	if _, err := vs.list(m.Name); frame.ExitCode(err) != frame.ExitNotFound && err != nil { // says if the region has no bucket
		return err
	}
	if isDir(d.Checkpoint) {
		if err := vs.putCheckpoint(m.Name, d, o.MemoryMiB, endTurn); err != nil {
			return err
		}
	}
	o.Mounts = append(o.Mounts, m)
	d.remember(vs.in, m.Name)
	return nil
}

// putCheckpoint stores a local checkpoint, with the /out that belongs to it. It ends the caller's turn as early as it can.
func (vs *volumes) putCheckpoint(name string, d *destination, memoryMiB int, endTurn func()) error {
	if err := localdirs.CheckComplete(d.Checkpoint); err != nil {
		return frame.Invalidf("", "--checkpoint %q: %v", d.Checkpoint, err)
	}
	archives, err := d.Local.ChooseSavedOut(d.Checkpoint)
	if err != nil {
		return frame.Invalidf("", "--checkpoint %q: %v", d.Checkpoint, err)
	}
	names, err := batch.CheckpointNames(d.Checkpoint)
	if err != nil || len(names) == 0 {
		return frame.Invalid(err)
	}
	d.Local.NoteSent(d.Checkpoint, d.Out, names)
	source, release := localdirs.LinkCopy(d.Checkpoint, endTurn)
	defer release()
	files := &volume.Copy{Dir: source, Under: bucket.Checkpoint, Skip: batch.IsSavedOut}
	if len(archives) > 0 {
		stage, err := os.MkdirTemp("", "joule-checkpoint-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(stage) }()
		if err := d.Local.Stage(source, archives, stage); err != nil {
			return fmt.Errorf("--checkpoint: %w", err)
		}
		files = &volume.Copy{Dir: stage}
	}
	s, err := vs.put(name, "--checkpoint", files)
	if err != nil {
		return err
	}
	sent := pinned{files: s.GetFiles(), bytes: s.GetBytes()}
	sent.warnOfMemory(vs.in, memoryMiB)
	d.Local.WarnOfSent(source, d.Local.Run.Out, vs.in.Hint)
	replaced := slices.Concat(d.Local.Checkpoint.Changed(d.Checkpoint), d.Local.OthersFiles(d.Checkpoint, d.Out))
	if len(replaced) == 0 {
		return nil
	}
	stored, err := vs.listCheckpoint(name, s)
	d.Local.NoteStored(stored, replaced)
	return err
}

// fetchResults copies the local directories of ended runs here.
func (r *runRecords) fetchResults(name string) error {
	runs, err := r.current(name, true)
	errs := []error{err}
	for _, run := range runs {
		var job struct{ Meta map[string]string }
		_ = json.Unmarshal([]byte(run.NomadJob), &job) // a record without its job names no volume
		mounts, _ := volume.ParseMounts(cmp.Or(job.Meta[volume.RescueMeta], job.Meta[volume.Meta]))
		i := slices.IndexFunc(mounts, func(m volume.Mount) bool { return m.Mode == volume.Results })
		if i < 0 {
			continue
		}
		out := r.in.CLI.String("out")
		if out != "" && len(runs) > 1 {
			out = filepath.Join(out, filepath.Base(filepath.Clean("/"+path.Base(run.Name))))
		}
		ended := &endedRun{name: run.Name, mount: mounts[i], isLate: true, hasSucceeded: run.State == joulev1.RunSucceeded}
		if files := lastAttempt(run).GetFiles(); job.Meta[volume.RescueMeta] != "" && files.GetComplete() {
			ended.endedUnixMs = files.SavedUnixMs
		}
		ended.mustHaveFiles = ended.hasSucceeded
		if job.Meta[volume.RescueMeta] != "" {
			rescuer := lastAttempt(run)
			ended.mustHaveFiles, ended.rescuedBy, ended.rescuedFrom = false, rescuer.GetLeaseId(), rescuer.GetAllocId()
			ended.seemsFetched = run.Files.GetDetail() == ""
			if ended.rescuedBy == 0 {
				continue
			}
		}
		if err := fetchResultsOf(r.in, ended, out); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", run.Name, err))
		}
	}
	return errors.Join(errs...)
}

// chooseDestination prefers --out, and then what this machine remembers. The record's name can only become a new
// directory in the current one.
func chooseDestination(in *frame.Invocation, m volume.Mount, out string) (destination, error) {
	d := recall(in, m.Name)
	parts := strings.Split(m.Name, ".")
	if len(parts) < 3 { // it has no local --out
		return d, nil
	}
	d.Out = cmp.Or(out, d.Out)
	if d.Out != "" {
		return d, nil
	}
	if _, err := os.Lstat(parts[2]); err == nil {
		return d, frame.Failf(frame.ExitConflict, "--out DIR chooses a directory", "its results weren't fetched, because %q exists here", parts[2])
	}
	d.Out = parts[2]
	return d, nil
}

// endedRun is a run whose directories may be in a volume.
type endedRun struct {
	name          string
	mount         volume.Mount
	to            destination
	hasSucceeded  bool
	mustHaveFiles bool   // an empty volume is an error
	rescuedBy     uint64 // for an attached run, the only lease whose snapshots count
	rescuedFrom   string // that lease's allocation
	isLate        bool   // `joule wait` fetches, so others may have used the directories since
	seemsFetched  bool   // its host has reported nothing unusual
	keepsNewer    bool   // local files that are newer than its results stay
	isIncomplete  bool   // some of its files are only in the bucket
	endedUnixMs   int64  // of its command, for a rescue, whose snapshot may come minutes later
}

// lastAttempt returns the last attempt that has started, or nil. For a run that hasn't succeeded, it prefers an
// attempt that has saved its files.
func lastAttempt(run *joulev1.Run) *joulev1.RunAttempt {
	for _, attempt := range slices.Backward(run.Attempts) {
		if run.State != joulev1.RunSucceeded && attempt.Files.GetComplete() {
			return attempt
		}
	}
	for _, attempt := range slices.Backward(run.Attempts) {
		if attempt.StartedUnixMs != 0 {
			return attempt
		}
	}
	return nil
}

func fetchResultsOf(in *frame.Invocation, run *endedRun, out string) error {
	if isCall(run.mount) {
		return fetchCall(in, run, out)
	}
	vs, err := dialVolumes(in)
	if err != nil {
		return err
	}
	if run.rescuedBy != 0 {
		found, err := vs.list(run.mount.Name)
		isRescue := func(s *joulev1.VolumeSnapshot) bool { return s.LeaseId == run.rescuedBy }
		if err == nil && !slices.ContainsFunc(found.Volumes[0].Snapshots, isRescue) { // an earlier attempt has made the volume
			return nil
		}
		if err != nil && run.seemsFetched { // its exit code needs no bucket
			return nil
		}
		hasNoBucket := frame.ExitCode(err) == frame.ExitInsufficient
		if hasNoBucket || frame.ExitCode(err) == frame.ExitNotFound {
			return nil
		}
	}
	run.to, err = chooseDestination(in, run.mount, out)
	if err != nil {
		return err
	}
	_, isInWorkDir := localdirs.Within(run.to.WorkDir, cmp.Or(run.to.Checkpoint, run.to.Out))
	if isInWorkDir && !isDir(run.to.WorkDir) {
		in.Hint("%s was submitted in %s, which is gone. Its files go to their former paths: move them before you resume", run.name, run.to.WorkDir)
	}
	outDir := run.to.Out
	run.keepsNewer = out == ""
	if out != "" {
		run.to.Out = recall(in, run.mount.Name).Out // --out counts only this time
	}
	return vs.fetchDirs(run, outDir)
}
