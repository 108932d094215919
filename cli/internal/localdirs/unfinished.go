package localdirs

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/joulecloud/joule/internal/bucket"
)

// A checkpoint keeps a saved /out for each unfinished run. A run starts with those that were saved for its own --out. If it
// started empty instead, it would overwrite its earlier results (rule R3). It replaces a saved /out only if it has got all of it.

// Run is a run with a local checkpoint. It is stored beside its saved /out.
type Run struct {
	ID      string // is random, and names its files in StateDir
	Command string // a hash of its image, arguments, variables and inputs' names
	Out     string // an absolute path or a URL; "": none

	// Given has the archives that it has started with, by their runs' IDs. Those runs may still be alive, and save more.
	Given map[string]copyID

	Results    Inventory // the files of its /out, as the last fetch has left them in Out
	Kept       Inventory // the files of its /out that the last fetch has left alone, because Out had newer ones
	Replaced   Inventory // the entries that finished runs have written in Out, so its /out may have outdated versions
	IsFetched  bool      // without a fetch, what it has written in Out is unknown
	Written    Inventory // the files that it has written in the checkpoint
	WrittenOut Inventory // the files that it has written in Out
}

// NewRun returns a run that hasn't started.
func NewRun(command, out string) Run {
	if out != "" && !bucket.IsURL(out) {
		out = realPath(out)
	}
	return Run{ID: rand.Text(), Command: command, Out: out}
}

// ChooseSavedOut returns the archives that an attempt's /out starts with, as names in the checkpoint. The caller has its turn.
func (r *Record) ChooseSavedOut(checkpoint string) (archives []string, _ error) {
	shared := Share(checkpoint)
	shared.removeAbandonedArchives()
	if err := shared.ResetIfEmptied(); err != nil || r.Run.Out == "" {
		return nil, err
	}
	all := shared.unfinished()
	r.hasOwnOut = r.HasSavedOut(checkpoint)
	if r.hasOwnOut { // a later attempt must find exactly what the earlier one has saved (rule R1)
		r.hasStartedEmpty = false
		return []string{archiveName(r.Run.ID)}, nil
	}
	r.Run.Given, r.Run.Results, r.Run.Kept = map[string]copyID{}, nil, nil
	r.Run.Replaced, r.otherOut = nil, ""
	give := func(id string) {
		r.Run.Given[id] = shared.idOfArchive(archiveName(id))
		archives = append(archives, archiveName(id))
	}
	own := shared.describe(r.Run)
	for _, other := range all {
		if other.hasOutOf(own) {
			give(other.ID)
			r.Run.Results = r.Run.Results.updatedBy(other.Results)
			r.Run.Kept = r.Run.Kept.updatedBy(other.Kept)
			r.Run.Replaced = r.Run.Replaced.updatedBy(other.Replaced)
		} else {
			r.otherOut = other.Out
		}
	}
	r.Run.Results.acceptCopies(r.Run.Out)
	if shared.hasOldCopy() {
		give(oldCopy.ID)
	}
	r.hasStartedEmpty = len(archives) == 0
	return archives, nil
}

// HasSavedOut reports whether the checkpoint has this run's /out.
func (r *Record) HasSavedOut(checkpoint string) bool {
	_, err := os.Lstat(filepath.Join(checkpoint, archiveName(r.Run.ID)))
	return err == nil
}

// ArrivingOut returns the path at which a new archive of the run's /out waits for its checkpoint.
func (r *Record) ArrivingOut(checkpoint string) string {
	shared := Share(checkpoint)
	shared.MakeStateDir()
	return shared.arrivingPath(r.Run.ID)
}

// KeepOut makes the archive at ArrivingOut the run's saved /out. The caller has its turn.
func (r *Record) KeepOut(checkpoint string) error {
	shared := Share(checkpoint)
	continued := r.takeOver(shared)
	// The new archive comes first. After a crash in between, the checkpoint has both archives instead of none.
	if err := shared.add(r.Run); err != nil {
		return err
	}
	return shared.remove(continued)
}

// DropOut follows a run's success, so that no other run starts with its /out (rule B4). The caller has its turn.
func (r *Record) DropOut(checkpoint string) error {
	if r.Run.Out == "" {
		return nil
	}
	shared := Share(checkpoint)
	err := shared.remove(append(r.takeOver(shared), savedRun{Run: r.Run}))
	// The runs that stay unfinished may have outdated versions of this run's results. Listing them lets a later run look
	// for the newer ones, also after a client that was killed before it had fetched any.
	var outdated Inventory
	for _, file := range r.Run.WrittenOut {
		outdated = append(outdated, Noted{Name: file.Name})
	}
	links := slices.DeleteFunc(slices.Clone(r.Run.Results), func(n Noted) bool { return len(n.Link) == 0 })
	for _, other := range shared.unfinished() {
		if other.hasOutOf(shared.describe(r.Run)) {
			other.Results = outdated.updatedBy(other.Results)
			other.Replaced = other.Replaced.updatedBy(slices.Concat(outdated, links))
			err = errors.Join(err, shared.write(other))
		}
	}
	return err
}

// takeOver returns the unfinished runs whose work this run has gone on with, so that its own /out replaces theirs. What is
// left of their files then counts as written by this run, which may fail again before it writes any.
func (r *Record) takeOver(shared Shared) (runs []savedRun) {
	for _, earlier := range shared.unfinished() {
		if earlier.ID == r.Run.ID { // other runs add to its stored record, which the caller is about to replace
			r.Run.Replaced = earlier.Replaced.updatedBy(r.Run.Replaced)
		}
		if r.Run.hasAllOf(earlier, shared) && r.Run.continues(earlier.Run, shared.checkpoint) {
			runs = append(runs, earlier)
			earlier.Written.Forget(earlier.Written.Changed(shared.checkpoint))
			r.Run.Written = earlier.Written.updatedBy(r.Run.Written)
			r.Run.WrittenOut = earlier.WrittenOut.updatedBy(r.Run.WrittenOut)
			r.Run.Replaced = earlier.Replaced.updatedBy(r.Run.Replaced)
		}
	}
	// The old copy's --out is unknown. It is outdated with its checkpoint, which an evaluation doesn't change.
	if r.Run.hasAllOf(oldCopy, shared) && len(r.Run.Written) > 0 {
		runs = append(runs, oldCopy)
	}
	return runs
}

// hasAllOf reports whether a run has started with another's saved /out as it is now. A later save has results that this
// run lacks, and they would be lost with its archive if their client has been killed.
func (run Run) hasAllOf(other savedRun, shared Shared) bool {
	given, isGiven := run.Given[other.ID]
	return isGiven && given == shared.idOfArchive(archiveName(other.ID))
}

// continues reports whether a run has an earlier run's command, or has replaced all that run's files in one of the two
// directories. A sweep's runs may share one --out, and the success of one must not finish another.
func (run Run) continues(earlier Run, checkpoint string) bool {
	hasNoWork := earlier.IsFetched && len(earlier.Written) == 0 && len(earlier.WrittenOut) == 0
	if run.Command == earlier.Command || hasNoWork || bucket.IsURL(run.Out) { // runs don't share an --out in a bucket
		return true
	}
	left := TakeInventory(checkpoint, earlier.Written.Names())
	left.Forget(run.Written.Names())
	leftOut := slices.Clone(earlier.WrittenOut)
	leftOut.Forget(run.WrittenOut.Names())
	return len(earlier.Written) > 0 && len(left) == 0 || len(earlier.WrittenOut) > 0 && len(leftOut) == 0
}

// NoteOut follows a fetch into the run's --out that has left the kept files alone.
func (r *Record) NoteOut(fetched, kept []string) {
	results := TakeInventory(r.Run.Out, fetched)
	r.Run.WrittenOut = r.Run.WrittenOut.updatedBy(results.newerThan(r.Run.Results)).Only(slices.Concat(fetched, kept))
	// A kept file stays listed in its outdated version, so that the next fetch keeps it too.
	r.Run.Results = append(results, r.Run.Results.Only(kept)...)
	r.Run.Kept, r.Run.IsFetched = TakeInventory(r.Run.Out, kept), true
}

// UpdateSavedRun stores what NoteOut has learnt, for a run that has saved its /out before. The caller has its turn.
func (r *Record) UpdateSavedRun(checkpoint string) error {
	if !r.HasSavedOut(checkpoint) {
		return nil
	}
	shared := Share(checkpoint)
	continued := r.takeOver(shared)
	return errors.Join(shared.write(shared.describe(r.Run)), shared.remove(continued))
}

// MayHaveNewerResults reports whether the run must look in --out for newer versions of the files that it starts with.
func (r *Record) MayHaveNewerResults() bool {
	return !r.hasOwnOut && len(r.replacedResults().Changed(r.Run.Out)) > 0
}

// replacedResults returns the entries of the run's first /out that a finished run may have replaced. Any other newer file in
// --out may be part of a save whose checkpoint has never arrived, and the run would repeat its work on top of it (rule R1).
func (r *Record) replacedResults() Inventory {
	return r.Run.Results.Only(append(r.Run.Kept.Names(), r.Run.Replaced.Names()...))
}

// ContestedResults returns the entries of the run's first /out that others may have replaced in dir, which is its --out.
func (r *Record) ContestedResults(dir string) []string {
	return append(r.Run.Results.Changed(dir), r.Run.Kept.Names()...)
}

// NewerResults returns the contested results that are newer in --out than the run's version in stage.
func (r *Record) NewerResults(stage string) []string {
	returned := TakeInventory(stage, r.ContestedResults(r.Run.Out))
	local := TakeInventory(r.Run.Out, returned.Names())
	newer := local.newerThan(returned).Names()
	// A link gets a new time whenever it is copied, so only its target shows who has changed it.
	noted, returnedByName := r.Run.Results.byName(), returned.byName()
	for _, link := range local {
		name := string(link.Name)
		isCarried := len(noted[name].Link) > 0 && bytes.Equal(noted[name].Link, returnedByName[name].Link)
		if isCarried && !bytes.Equal(link.Link, noted[name].Link) {
			newer = append(newer, name)
		}
	}
	return newer
}
