package localdirs

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/filetree"
)

// StateDir has two files for each unfinished run: ID.tar.gz is its saved /out, and ID.json is its savedRun.

// newestLink is in StateDir, and leads to the newest archive. SavedOutFile leads to newestLink.
const newestLink = "newest"

// savedRun is an unfinished run of a checkpoint.
type savedRun struct {
	Run
	Path    string // from the checkpoint to Out, so that a project can be moved or copied
	savedAt time.Time
}

// oldCopy stands for a regular file named SavedOutFile, which release 0.6 or 0.7 has written for an unknown --out.
var oldCopy = savedRun{Run: Run{ID: SavedOutFile}}

// archiveName returns the name that a run's saved /out has in the checkpoint.
func archiveName(id string) string {
	if id == oldCopy.ID {
		return SavedOutFile
	}
	return path.Join(StateDir, id+".tar.gz")
}

func (s Shared) arrivingPath(id string) string { return s.statePath(filetree.StagePrefix + id) }

func (s Shared) describe(run Run) savedRun {
	saved := savedRun{Run: run}
	if relative, err := filepath.Rel(realPath(s.checkpoint), run.Out); err == nil { // not for a URL
		saved.Path = filepath.ToSlash(relative)
	}
	return saved
}

// hasOutOf reports whether two runs have the same --out.
func (a savedRun) hasOutOf(b savedRun) bool {
	// JSON replaces the bytes that aren't UTF-8, and so does a conversion to runes.
	isSame := func(x, y string) bool { return x != "" && slices.Equal([]rune(x), []rune(y)) }
	return isSame(a.Path, b.Path) || isSame(a.Out, b.Out)
}

// unfinished lists the runs that have a saved /out, the newest last.
func (s Shared) unfinished() []savedRun {
	s.restoreLinks()
	s.forgetRemoved()
	return s.list()
}

// forgetRemoved forgets the --out whose SavedOutFile was removed, because that is how users and older clients start anew.
func (s Shared) forgetRemoved() {
	if _, err := os.Lstat(filepath.Join(s.checkpoint, SavedOutFile)); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	all := s.list()
	target, _ := os.Readlink(s.statePath(newestLink)) // there may be none
	linked := slices.IndexFunc(all, func(run savedRun) bool { return run.ID+".tar.gz" == target })
	if linked >= 0 {
		isOther := func(run savedRun) bool { return !run.hasOutOf(all[linked]) }
		_ = s.remove(slices.DeleteFunc(slices.Clone(all), isOther)) // what stays is still listed
	}
}

// removeAbandonedArchives removes what killed clients had begun to save. A living client's archive isn't idle for a day.
func (s Shared) removeAbandonedArchives() {
	entries, _ := os.ReadDir(s.statePath("")) // it may not exist yet
	for _, entry := range entries {
		info, err := entry.Info()
		if err == nil && strings.HasPrefix(entry.Name(), filetree.StagePrefix) && time.Since(info.ModTime()) > 24*time.Hour {
			_ = os.Remove(s.statePath(entry.Name())) // the next run tries again
		}
	}
}

func (s Shared) list() (runs []savedRun) {
	entries, _ := os.ReadDir(s.statePath("")) // it may not exist yet
	for _, entry := range entries {
		id, isArchive := strings.CutSuffix(entry.Name(), ".tar.gz")
		info, err := entry.Info()
		if !isArchive || err != nil {
			continue
		}
		var run savedRun
		if json.Unmarshal(readFile(s.statePath(""), id+".json"), &run) == nil {
			run.ID, run.savedAt = id, info.ModTime() // a host may have written the file, so its own ID could be any path
			runs = append(runs, run)
		}
	}
	slices.SortStableFunc(runs, func(a, b savedRun) int { return a.savedAt.Compare(b.savedAt) })
	return runs
}

func (s Shared) write(run savedRun) error {
	run.Results.addSums(run.Out)
	text, _ := json.Marshal(run) // plain fields can't fail
	return writeFile(s.statePath(""), run.ID+".json", text)
}

// add stores a run with its arriving archive. The archive comes last, because the run counts from then on.
func (s Shared) add(run Run) error {
	if err := s.write(s.describe(run)); err != nil {
		return err
	}
	// An archive may have private results, so only a group that shares the checkpoint may read it.
	if info, err := os.Stat(s.statePath("")); err == nil && info.Mode()&0o020 != 0 {
		_ = os.Chmod(s.arrivingPath(run.ID), 0o640) // not every file system has modes
	}
	if err := os.Rename(s.arrivingPath(run.ID), filepath.Join(s.checkpoint, archiveName(run.ID))); err != nil {
		return err
	}
	return atomicfile.SyncDir(s.statePath(""))
}

// remove deletes the files of some runs, and points the links at the newest archive that is left.
func (s Shared) remove(runs []savedRun) (err error) {
	for _, run := range runs {
		for _, file := range []string{filepath.Join(s.checkpoint, archiveName(run.ID)), s.statePath(run.ID + ".json")} {
			if _, statErr := os.Lstat(file); statErr == nil {
				err = errors.Join(err, os.Remove(file))
			}
		}
	}
	s.linkNewest()
	return err
}

// linkNewest lets clients of 0.6 and 0.7 resume. It ignores errors, because not every file system has links.
// newestLink is removed first and made last. If a crash left it alone, SavedOutFile would seem removed by the user.
func (s Shared) linkNewest() {
	_ = os.Remove(s.statePath(newestLink))
	if s.hasOldCopy() {
		return
	}
	link, all := filepath.Join(s.checkpoint, SavedOutFile), s.list()
	if len(all) == 0 {
		_ = os.Remove(link)
		return
	}
	if err := os.Symlink(filepath.Join(StateDir, newestLink), link); err == nil || errors.Is(err, fs.ErrExist) {
		_ = os.Symlink(all[len(all)-1].ID+".tar.gz", s.statePath(newestLink))
	}
}

func (s Shared) hasOldCopy() bool {
	info, err := os.Lstat(filepath.Join(s.checkpoint, SavedOutFile))
	return err == nil && info.Mode().IsRegular()
}

// ResetIfEmptied drops every saved /out if the user has emptied the checkpoint to start anew. `rm -r DIR/*` leaves the hidden
// files. The caller has its turn.
func (s Shared) ResetIfEmptied() error {
	entries, err := os.ReadDir(s.checkpoint)
	isUsers := func(e fs.DirEntry) bool {
		return !IsOwn(e.Name()) && !strings.HasPrefix(e.Name(), filetree.StagePrefix) && !slices.Contains(fileManagersFiles, e.Name())
	}
	if err != nil || slices.ContainsFunc(entries, isUsers) { // sending the checkpoint reports the error
		return nil
	}
	return s.remove(append(s.list(), oldCopy))
}
