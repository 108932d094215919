// Package localdirs records which entries of a run's local --checkpoint and --out are the run's, on every route. A fetch
// removes only those entries, and only while they are unchanged (rule R6).
package localdirs

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
)

const (
	// StateDir is in a local checkpoint, and has what its runs share. It moves with the checkpoint, and all users see it.
	// Its name begins like those of 0.7's own files, because scripts tell them from a task's files by that.
	StateDir = ".joule-state"
	// SavedOutFile is where releases 0.6 and 0.7 keep a checkpoint's only saved /out. Later ones make it a link.
	SavedOutFile = ".joule-out.tar.gz"
	// NewSavedOutFile is where a new SavedOutFile waits for its checkpoint.
	NewSavedOutFile = SavedOutFile + ".new"
)

// ownNames are Joule's entries in a local checkpoint.
var ownNames = []string{StateDir, SavedOutFile, NewSavedOutFile, IncompleteFile, ResultsFile}

// IsOwn reports whether an entry of a local checkpoint is Joule's, and so isn't part of /checkpoint.
func IsOwn(name string) bool {
	top, _, _ := strings.Cut(name, "/")
	return slices.Contains(ownNames, top)
}

// LeadsToOwn returns a function that reports whether a name in dir is or lies in one of Joule's entries in a checkpoint, also
// through a link or in other letter case. No fetch writes such a name. A host that could write a run's record or a saved /out
// could plant files in other runs, and make later runs send it files of --out.
func LeadsToOwn(checkpoint, dir string) func(name string) bool {
	if checkpoint == "" {
		return func(string) bool { return false }
	}
	home, _ := os.Stat(checkpoint) // without it, no file is the same
	state, _ := os.Stat(filepath.Join(checkpoint, StateDir))
	leadsTo := func(name string, target fs.FileInfo) bool {
		info, err := os.Stat(filepath.Join(dir, name))
		return err == nil && os.SameFile(info, target)
	}
	known := map[string]bool{}
	var leads func(name string) bool
	leads = func(name string) bool {
		parent := path.Dir(name)
		if name == parent {
			return false
		}
		if _, isKnown := known[name]; !isKnown {
			hasOwnName := slices.ContainsFunc(ownNames, func(own string) bool { return strings.EqualFold(own, path.Base(name)) })
			known[name] = leads(parent) || leadsTo(name, state) || hasOwnName && leadsTo(parent, home)
		}
		return known[name]
	}
	return leads
}

// OwnNameWarning explains why a fetch has left out an entry of a task's /checkpoint.
func OwnNameWarning(name string) string {
	return fmt.Sprintf("--checkpoint: the task's %.200q wasn't fetched, because Joule keeps its own files under that name", name)
}

// Record has the inventories of a run's local directories.
type Record struct {
	Checkpoint, Out Inventory
	Run             Run
	Alloc           string    // the last attempt that an attached client has started
	Sent            Inventory `json:"-"` // the checkpoint's entries that the attempt has got, and hasn't changed

	HasOutInside   bool      // --out is or lies inside the checkpoint
	EarlierResults Inventory // in the checkpoint that was sent; no fetch removes them

	hasOwnOut bool // the attempt starts with an earlier attempt's /out

	// These are only for WarnOfSent.
	isOneDir        bool   // --out is the checkpoint
	hasStartedEmpty bool   // the attempt has got no saved /out
	otherOut        string // another --out that has a saved /out

	// OnChange stores the record for `joule wait`, in case the client is killed. It may be nil.
	OnChange func() `json:"-"`
}

// Store calls OnChange.
func (r *Record) Store() {
	if r.OnChange != nil {
		r.OnChange()
	}
}

// NoteSent notes a checkpoint's entries before they are sent.
func (r *Record) NoteSent(checkpoint, out string, names []string) {
	r.noteEarlierResults(checkpoint, out, names)
	r.Checkpoint = TakeInventory(checkpoint, names)
	r.Sent = slices.Clone(r.Checkpoint)
}

// WarnOfSent follows the sending of a checkpoint from a directory, and says how the run's start may surprise the user.
func (r *Record) WarnOfSent(dir, out string, hint func(format string, args ...any)) {
	if len(r.Run.Given) > 0 && !r.hasOwnOut {
		hint("/out starts with an unfinished run's files, because it had the same --out. To start without them, choose another --out")
	}
	if changed := r.Sent.Changed(dir); len(changed) > 0 {
		hint("--checkpoint changed while it was sent (%.200q), so the run may start with files of two saves", changed[0])
	}
	own := slices.Clone(r.Checkpoint)
	if !r.isOneDir {
		own.Forget(r.EarlierResults.Names())
	}
	hasFiles := len(own.files()) > 0
	results, _ := os.ReadDir(out) // it may not exist yet
	mayHaveResults := len(results) > 0 || bucket.IsURL(out)
	switch {
	case !r.hasStartedEmpty:
	case r.otherOut != "":
		hint("the checkpoint's unfinished run has another --out (%.200q), so /out starts empty, and new results replace earlier ones with the same name", r.otherOut)
	case mayHaveResults && hasFiles:
		hint("the checkpoint has no copy of /out from an unfinished run, so /out starts empty, and new results replace earlier ones with the same name")
	}
}

// Within returns the name that inner has in dir, which is "." for dir itself. inner may be "".
func Within(dir, inner string) (name string, isInside bool) {
	name, err := filepath.Rel(realPath(dir), realPath(inner))
	return filepath.ToSlash(name), dir != "" && inner != "" && err == nil && filepath.IsLocal(name)
}

// inside returns a function that reports whether an entry of dir lies in inner.
func inside(dir, inner string) func(name string) bool {
	top, isInside := Within(dir, inner)
	return func(name string) bool { return isInside && (top == "." || strings.HasPrefix(name+"/", top+"/")) }
}

func realPath(dir string) string {
	dir, _ = filepath.Abs(dir) // without a current directory, the transfer fails too
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		return resolved
	}
	if parent := filepath.Dir(dir); parent != dir { // it may not exist yet
		return filepath.Join(realPath(parent), filepath.Base(dir))
	}
	return dir
}

// Changes returns the checkpoint's files that somebody else has added or changed after a time.
func (r *Record) Changes(checkpoint, out string, after time.Time) []string {
	if at, isMarked := r.markedAt(checkpoint); isMarked { // that fetch's files aren't in the inventory
		const clockSkew = 5 * time.Second
		after = at.Add(clockSkew)
	}
	isInOut := inside(checkpoint, out)
	if isInOut(".") { // they are one directory
		return slices.Concat(r.EarlierResults, r.Checkpoint, r.Out).changes(checkpoint, after, nil)
	}
	return slices.Concat(r.EarlierResults, r.Checkpoint).changes(checkpoint, after, isInOut)
}

// OthersFiles returns all Changes but Joule's own files.
func (r *Record) OthersFiles(checkpoint, out string) []string {
	return slices.DeleteFunc(r.Changes(checkpoint, out, time.Time{}), IsOwn)
}

// IsOvertaken reports whether others have replaced some of the checkpoint's files that the run was sent.
func (r *Record) IsOvertaken(checkpoint, out string) bool {
	return len(r.Checkpoint.Changed(checkpoint)) > 0 && len(r.OthersFiles(checkpoint, out)) > 0
}
