package localdirs

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// oldNote is what release 0.7 has noted of an unfinished run, in the cache directory.
type oldNote struct {
	Run
	Newest, NewestResult Inventory // the last files that it has written in the checkpoint and in Out
	Copy                 copyID    // the last SavedOutFile that had its /out; zero once another run had removed that file
}

const oldNotesFile = "unfinished.json"

func (s Shared) notesDir(cacheDir string) string {
	return filepath.Join(cacheDir, "checkpoints", fmt.Sprintf("%.16x", sha256.Sum256([]byte(realPath(s.checkpoint)))))
}

// HasState reports whether the checkpoint has StateDir.
func (s Shared) HasState() bool {
	_, err := os.Lstat(s.statePath(""))
	return err == nil
}

// RevertToOldFormat removes StateDir again after a fetch for a run of release 0.6. Scripts for 0.6 expect SavedOutFile
// as a regular file, and no other entry of Joule's. If the run is the only unfinished one, it gets a note as in 0.7, so
// AdoptNotes later knows its --out. An error loses no saved /out. The caller has its turn.
func (s Shared) RevertToOldFormat(cacheDir, runID string) {
	runs := s.list()
	isOnly := len(runs) == 1 && runs[0].ID == runID && !s.hasOldCopy()
	if isOnly && cacheDir != "" {
		_ = s.makeOldCopy(s.notesDir(cacheDir), runs[0].Run)
	}
	if entries, _ := os.ReadDir(s.statePath("")); len(entries) == 1 && entries[0].Name() == lockFile {
		_ = os.Remove(s.statePath(lockFile))
		_ = os.Remove(s.statePath(""))
	}
}

// makeOldCopy turns a run's archive into SavedOutFile. The note comes first, because a copy without its note would go
// to runs with any --out. A note without its copy is ignored.
func (s Shared) makeOldCopy(notesDir string, run Run) error {
	archive := archiveName(run.ID)
	note := oldNote{Run: run, Newest: run.Written, NewestResult: run.WrittenOut, Copy: s.idOfArchive(archive)}
	text, _ := json.Marshal([]oldNote{note}) // plain fields can't fail
	if err := os.MkdirAll(notesDir, 0o700); err != nil {
		return err
	}
	if err := writeFile(notesDir, oldNotesFile, text); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(s.checkpoint, archive), filepath.Join(s.checkpoint, SavedOutFile)); err != nil {
		return err
	}
	return s.remove([]savedRun{{Run: run}})
}

// AdoptNotes moves what release 0.7 has noted of a checkpoint from the cache directory to StateDir. The caller has its turn.
func (s Shared) AdoptNotes(cacheDir string) error {
	dir := s.notesDir(cacheDir)
	if _, err := os.Stat(dir); err != nil || cacheDir == "" {
		return nil
	}
	s.forgetRemoved() // 0.7 may have finished a run, and removed its link. Adopting would make the link again
	current := s.oldCopyID()
	var notes []oldNote
	_ = json.Unmarshal(readFile(dir, oldNotesFile), &notes) // usually there are none
	hasCurrent := func(n oldNote) bool { return n.Copy == current && current != copyID{} }
	killed := oldNote{Copy: current} // a killed client has left no note, but had named its run before
	if !slices.ContainsFunc(notes, hasCurrent) && json.Unmarshal(readFile(dir, "attached.json"), &killed.Run) == nil {
		notes = append(notes, killed)
	}
	for i, note := range notes {
		note.ID = fmt.Sprintf("%x-%d", current, i) // the same again, if this is interrupted
		if err := s.adopt(note, current); err != nil {
			return fmt.Errorf("keep the /out of an unfinished run of release 0.7: %w", err)
		}
	}
	for _, list := range []nameList{s.madeList(), s.deletedList()} {
		if names := (nameList{dir, list.file}).read(); len(names) > 0 {
			_ = list.write(names) // without the list, more files stay
		}
	}
	// The notes go first. Without their copy, a second adoption would take them for reset by the user.
	err := os.RemoveAll(dir)
	if slices.ContainsFunc(notes, hasCurrent) {
		return errors.Join(err, s.remove([]savedRun{oldCopy}))
	}
	return errors.Join(err, s.remove(nil))
}

// adopt gives a noted run the /out that release 0.7 would have resumed it with.
func (s Shared) adopt(note oldNote, current copyID) error {
	isContinued := len(note.Newest.Changed(s.checkpoint)) > 0
	wasRemovedByUser := current == copyID{} && note.Copy != copyID{}
	results := TakeInventory(note.Out, note.Results.Names()).Names()
	var err error
	switch {
	case note.Copy == current && current != copyID{}:
		err = s.copyOldCopy(s.arrivingPath(note.ID))
	case isContinued || wasRemovedByUser || len(results) == 0:
		return nil
	default:
		err = PackOut(s.arrivingPath(note.ID), note.Out, results)
	}
	if err != nil {
		return err
	}
	if filepath.IsAbs(note.Out) {
		note.Out = realPath(note.Out)
	}
	note.Written, note.WrittenOut, note.IsFetched = note.Newest, note.NewestResult, len(note.Results) > 0
	return s.add(note.Run)
}

func (s Shared) copyOldCopy(to string) error {
	f, err := os.OpenInRoot(s.checkpoint, SavedOutFile)
	if err != nil {
		return err
	}
	return errors.Join(WriteArchive(to, f), f.Close())
}

func (s Shared) oldCopyID() copyID {
	if !s.hasOldCopy() {
		return copyID{}
	}
	return s.idOfArchive(SavedOutFile)
}
