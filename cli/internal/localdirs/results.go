package localdirs

import (
	"path"
	"slices"

	"github.com/joulecloud/joule/internal/filetree"
)

// Where --out is or lies inside the checkpoint, later runs find the results in /checkpoint. A run that deletes them there
// must not delete them on this machine (rule R6).

// ResultsIn returns the names that the fetched files of out have in the checkpoint. They replace the checkpoint's own files.
func ResultsIn(checkpoint, out string, fetched []string) (names []string) {
	top, isInside := Within(checkpoint, out)
	if !isInside {
		return nil
	}
	for _, n := range TakeInventory(out, fetched) {
		if !n.Type.IsDir() {
			names = append(names, path.Join(top, string(n.Name)))
		}
	}
	return names
}

// NoteResults adds a run's results to those that the checkpoint's directory has.
func (s Shared) NoteResults(out string, fetched []string) {
	list := s.resultsList()
	list.write(s.existing(list.read(), ResultsIn(s.checkpoint, out, fetched)))
}

// noteEarlierResults finds the results among a checkpoint's names. Any entry in out may be one, unless a run has made it in /checkpoint.
func (r *Record) noteEarlierResults(checkpoint, out string, names []string) {
	shared := Share(r.CacheDir, checkpoint)
	shared.NoteResults("", nil) // forgets removed results
	results := shared.resultsList().read()
	_, r.HasOutInside = Within(checkpoint, out)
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
