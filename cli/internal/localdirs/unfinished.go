package localdirs

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/joulecloud/joule/internal/atomicfile"
)

// A local checkpoint has one copy of /out, which another run may replace or remove. A run that then resumed with an empty
// /out would overwrite its earlier results. So unfinished runs leave notes, from which that copy is made again (rule R3).

// NotesFile is the path of the checkpoint's notes.
func (s Shared) NotesFile() string { return filepath.Join(s.stateDir, "unfinished.json") }

// Run tells the runs of a checkpoint apart.
type Run struct {
	Command   string // a hash of its image, arguments, variables and inputs' names
	Out       string // an absolute path or a URL; "": none
	Submitted time.Time
	From      CopyID // the copy of /out that it has started with
	LastWrite int64  // the time of the newest checkpoint file that it has started with
}

// CopyID is the end of a copy of /out, where gzip has its checksum and length. It is zero for none.
type CopyID [8]byte

// currentCopy identifies the checkpoint's copy of /out.
func (s Shared) currentCopy() (id CopyID) {
	f, err := os.OpenInRoot(s.checkpoint, SavedOutFile) // a host may have made it a link
	if err != nil {
		return id
	}
	_, _ = f.Seek(-int64(len(id)), io.SeekEnd) // a damaged one may be shorter
	_, _ = f.Read(id[:])
	_ = f.Close()
	return id
}

// note is an unfinished run.
type note struct {
	Run
	Checkpoint string // an absolute path
	Fetched    time.Time
	Newest     Inventory // the newest file of its checkpoint. Once that has changed, another run has taken over
	Results    Inventory // what was fetched into Out
	Copy       CopyID    // the last copy that has its /out; zero once a run has removed the checkpoint's copy

	NewestResult Inventory // the last result that it has written
}

func (s Shared) load() (notes []note) {
	text, _ := os.ReadFile(s.NotesFile())
	_ = json.Unmarshal(text, &notes) // usually there are none
	return notes
}

func (s Shared) valid(notes []note) []note {
	return slices.DeleteFunc(notes, func(n note) bool { return len(n.Newest.Changed(s.checkpoint)) > 0 })
}

func (s Shared) store(notes []note) { s.write(s.valid(notes)) }

func (s Shared) write(notes []note) {
	text, _ := json.Marshal(notes) // plain fields can't fail
	_ = atomicfile.Write(s.NotesFile(), text, 0o600)
}

// NoteEnd follows the last copy of a run's checkpoint and of its results.
func (s Shared) NoteEnd(run Run, checkpoint, results Inventory, hasSucceeded bool) {
	checkpoint = slices.Clone(checkpoint)
	checkpoint.Forget(checkpoint.Changed(s.checkpoint)) // others have replaced these
	own := note{Run: run, Checkpoint: s.absolute(), Fetched: time.Now(), Copy: s.currentCopy(),
		Newest: checkpoint.newest(), Results: results, NewestResult: results.newest()}
	if own.Newest == nil { // results may have replaced all of the checkpoint's files
		own.Newest = TakeInventory(s.checkpoint, ResultsIn(s.checkpoint, run.Out, results.Names())).newest()
	}
	hasSaved := own.Newest != nil && own.Copy != CopyID{}
	if run.Out == "" || !hasSucceeded && !hasSaved {
		s.noteRemoval()
		return
	}
	hasWritten := own.Newest != nil && own.Newest[0].ModTime > run.LastWrite
	var notes []note
	for _, n := range s.load() {
		hasStartedWithIt := n.Copy == run.From && run.From != CopyID{}
		isEvaluation := n.Out != run.Out && !hasWritten
		if hasSucceeded || hasStartedWithIt && !isEvaluation {
			n.Copy = own.Copy
		}
		isEarlierAttempt := n.Command == run.Command && n.Submitted.Equal(run.Submitted)
		hasFinishedIt := hasSucceeded && hasStartedWithIt && n.Command == run.Command // perhaps with another --out
		switch {
		case !isEarlierAttempt && !hasFinishedIt && !hasContinued(run, n):
			notes = append(notes, n)
		case !hasWritten && len(n.Newest.Changed(s.checkpoint)) == 0: // its own newest files may be another run's
			own.Newest, own.NewestResult = n.Newest, n.NewestResult
		}
	}
	if !hasSucceeded {
		notes = append(notes, own)
	}
	s.store(notes)
}

// noteRemoval follows a run that may have removed the copy of /out.
func (s Shared) noteRemoval() {
	notes := s.load()
	if len(notes) == 0 || s.currentCopy() != (CopyID{}) {
		return
	}
	for i := range notes {
		notes[i].Copy = CopyID{}
	}
	s.store(notes)
}

// hasContinued tells a run that has gone on with an unfinished one's work from a run that has only carried its files.
func hasContinued(run Run, n note) bool {
	if n.Out != run.Out || n.Fetched.After(run.Submitted) {
		return false
	}
	isInBucket := !filepath.IsAbs(n.Out) // runs don't share such an --out
	return n.Command == run.Command || isInBucket || len(n.NewestResult.Changed(n.Out)) > 0
}

// CanReplaceSavedOut reports false if the checkpoint has a copy of /out without a note, as after its client was killed.
func (s Shared) CanReplaceSavedOut() bool {
	current := s.currentCopy()
	return current == CopyID{} || slices.ContainsFunc(s.load(), func(n note) bool { return n.Copy == current })
}

func (s Shared) attachedFile() string { return filepath.Join(s.stateDir, "attached.json") }

// NoteAttached notes the run that saves the next copies of /out, in case its client is killed.
func (s Shared) NoteAttached(run Run) {
	text, _ := json.Marshal(run) // plain fields can't fail
	_ = atomicfile.Write(s.attachedFile(), text, 0o600)
}

// HasOthersOnlyCopy reports whether the copy of /out has no note, and belongs to a run with another command and --out.
func (s Shared) HasOthersOnlyCopy(run Run) bool {
	var owner Run
	text, _ := os.ReadFile(s.attachedFile())
	err := json.Unmarshal(text, &owner)
	return err == nil && owner.Out != run.Out && owner.Command != run.Command && !s.CanReplaceSavedOut()
}

// HasOwnCopy reports whether the copy of /out is still the one from which a run has resumed its own results.
func (s Shared) HasOwnCopy(run Run) bool {
	isResumed := func(n note) bool { return n.Out == run.Out && n.Copy == run.From }
	return run.From != CopyID{} && run.From == s.currentCopy() && slices.ContainsFunc(s.load(), isResumed)
}

// ResultsToResume returns the names that unfinished runs have left in a new run's --out, and whether the checkpoint's
// copy of /out must be made again for them. A copy that the user has removed isn't made again.
func (s Shared) ResultsToResume(run Run) (names []string, isLacking bool) {
	current := s.currentCopy()
	for _, n := range s.valid(s.load()) {
		if n.Out == run.Out {
			names = append(names, n.Results.Names()...)
			wasRemovedByRun := n.Copy == CopyID{}
			wasReplaced := current != CopyID{} && current != n.Copy
			isLacking = isLacking || wasRemovedByRun || wasReplaced
		}
	}
	return names, isLacking && s.CanReplaceSavedOut()
}

// NoteStart completes a new run. It returns the local results that the checkpoint's copy of /out may give the run.
func (s Shared) NoteStart(run *Run) Inventory {
	run.From = s.currentCopy()
	if newest := TakeInventory(s.checkpoint, s.files()).newest(); newest != nil {
		run.LastWrite = newest[0].ModTime
	}
	var names []string
	for _, n := range s.load() {
		if n.Out == run.Out {
			names = append(names, n.Results.Names()...)
		}
	}
	slices.Sort(names)
	return TakeInventory(run.Out, slices.Compact(names))
}

// NoteRebuilt notes that the checkpoint's copy of /out was made of a run's ResultsToResume.
func (s Shared) NoteRebuilt(run Run) {
	notes := s.load()
	for i, n := range notes {
		if n.Out == run.Out {
			notes[i].Copy = s.currentCopy()
		}
	}
	s.store(notes)
}
