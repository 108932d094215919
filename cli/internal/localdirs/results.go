package localdirs

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/filetree"
)

// Where --out and the checkpoint overlap, later runs find the results in /checkpoint. A run that deletes them there
// must not delete them on this machine (rule R6).

// ResultsIn returns the names that the fetched files of out have in the checkpoint. They replace the checkpoint's own files.
func ResultsIn(checkpoint, out string, fetched []string) (names []string) {
	outName, hasOutInside := Within(checkpoint, out)
	checkpointName, isInsideOut := Within(out, checkpoint)
	if !hasOutInside && !isInsideOut {
		return nil
	}
	for _, n := range TakeInventory(out, fetched) {
		name, isInCheckpoint := path.Join(outName, string(n.Name)), true
		if !hasOutInside {
			name, isInCheckpoint = strings.CutPrefix(string(n.Name), checkpointName+"/")
		}
		if isInCheckpoint && !n.Type.IsDir() {
			names = append(names, name)
		}
	}
	return names
}

// NoteResults lists a run's results in its checkpoint, and in every other checkpoint that contains them. The caller has its
// turn in its own checkpoint, which may be "".
func NoteResults(checkpoint, out string, fetched []string) (err error) {
	if len(fetched) == 0 {
		return nil
	}
	own := ""
	if checkpoint != "" {
		own = realPath(checkpoint)
		err = Share(checkpoint).addResults(out, fetched)
	}
	for dir := realPath(out); err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, statErr := os.Lstat(filepath.Join(dir, ResultsFile)); statErr == nil && dir != own {
			endTurn := Share(dir).TakeTurnSoon()
			err = Share(dir).addResults(out, fetched)
			endTurn()
		}
	}
	return err
}

// ExpectResults marks a checkpoint if a new run's results will arrive there. NoteResults then finds the directory even after a move.
func ExpectResults(checkpoint, out string) error {
	if _, isInside := Within(checkpoint, out); !isInside {
		return nil
	}
	if err := os.MkdirAll(checkpoint, 0o777); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(checkpoint, ResultsFile), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// addResults also drops the results that the checkpoint no longer has.
func (s Shared) addResults(out string, fetched []string) error {
	list := s.resultsList()
	if err := list.write(s.existing(list.read(), ResultsIn(s.checkpoint, out, fetched))); err != nil {
		return fmt.Errorf("%s wasn't updated, so a later run could delete the results in %s: %w", ResultsFile, s.checkpoint, err)
	}
	return nil
}

// noteEarlierResults finds the results among a checkpoint's names. Any entry in out may be one, unless a run has made it in /checkpoint.
func (r *Record) noteEarlierResults(checkpoint, out string, names []string) {
	shared := Share(checkpoint)
	_ = shared.addResults("", nil) // forgets removed results
	results := shared.resultsList().read()
	outName, hasOutInside := Within(checkpoint, out)
	r.HasOutInside, r.isOneDir = hasOutInside, hasOutInside && outName == "."
	if r.HasOutInside {
		isInOut, isMade := inside(checkpoint, out), filetree.OneOf(r.made(shared))
		for _, name := range names {
			if isInOut(name) && !isMade(name) {
				results = append(results, name)
			}
		}
	}
	r.EarlierResults = TakeInventory(checkpoint, shared.existing(results))
}

// made returns the entries that this run and earlier ones have made in /checkpoint.
func (r *Record) made(shared Shared) []string {
	own := slices.DeleteFunc(r.Checkpoint.Names(), filetree.OneOf(r.EarlierResults.Names()))
	return shared.existing(shared.madeList().read(), own)
}

// existing returns each of the names once, if the checkpoint has it.
func (s Shared) existing(lists ...[]string) []string {
	names := slices.Concat(lists...)
	slices.Sort(names)
	return TakeInventory(s.checkpoint, slices.Compact(names)).Names()
}
