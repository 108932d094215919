package localdirs

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// IncompleteFile is in a local checkpoint while a fetch replaces its files. If the client is killed then, the file
// stays, and no run starts from a mix of two checkpoints (rule R1). It has a line for each fetch that hasn't finished,
// because one run's fetch doesn't bring the files that another's has missed.
const IncompleteFile = ".joule-incomplete"

// Marker adds and removes one fetch's line in IncompleteFile.
type Marker struct {
	checkpoint, owner string
	isNew             bool // no earlier fetch of this owner has left the file
}

// Marker returns one for a fetch into a checkpoint.
func (r *Record) Marker(checkpoint string) *Marker {
	// The owner is an attached run's attempt, or else the run. It lets the next fetch recognise an unfinished one's files.
	return &Marker{checkpoint: checkpoint, owner: cmp.Or(r.Alloc, r.Run.ID)}
}

func (m *Marker) path() string { return filepath.Join(m.checkpoint, IncompleteFile) }

// read returns the owners of other unfinished fetches. Older releases left the file empty, and any fetch may remove such a file.
func (m *Marker) read() (others []string, isListed bool) {
	owners := strings.Fields(string(readFile(m.checkpoint, IncompleteFile)))
	isListed = slices.Contains(owners, m.owner)
	return slices.DeleteFunc(owners, func(owner string) bool { return owner == m.owner }), isListed
}

// Set must be called before the fetch changes a file. A client that was killed after an unmarked change would leave a mix
// that looks complete.
func (m *Marker) Set() error {
	others, isListed := m.read()
	if len(others) > 0 {
		m.isNew = !isListed
		return m.rewrite(append(others, m.owner))
	}
	m.isNew = CheckComplete(m.checkpoint) == nil
	if err := m.Remove(); err != nil { // a host may have made it a link
		return err
	}
	return os.WriteFile(m.path(), []byte(m.owner), 0o644)
}

// Remove must be called only when the checkpoint and its saved /out are both in place. Otherwise a run could resume the
// new checkpoint with the previous /out.
func (m *Marker) Remove() error {
	others, _ := m.read()
	if len(others) > 0 {
		return m.rewrite(others)
	}
	return os.RemoveAll(m.path())
}

// rewrite keeps the file's time. With a later one, `joule wait` would take the user's edits for a killed fetch's files.
func (m *Marker) rewrite(owners []string) error {
	info, err := os.Lstat(m.path())
	if err != nil {
		return err
	}
	if err := writeFile(m.checkpoint, IncompleteFile, []byte(strings.Join(owners, "\n"))); err != nil {
		return err
	}
	return os.Chtimes(m.path(), time.Time{}, info.ModTime())
}

// Undo is for a fetch that has failed, and changed nothing. An earlier fetch's mark stays, because its mix is still there.
func (m *Marker) Undo() error {
	if !m.isNew {
		return nil
	}
	return m.Remove()
}

// markedAt returns when a fetch of this run began that hasn't finished, or an earlier time.
func (r *Record) markedAt(checkpoint string) (_ time.Time, isMarked bool) {
	m := r.Marker(checkpoint)
	_, isListed := m.read()
	info, err := os.Lstat(m.path())
	if err != nil || !isListed {
		return time.Time{}, false
	}
	return info.ModTime(), true
}

// CheckComplete refuses a checkpoint that has IncompleteFile.
func CheckComplete(checkpoint string) error {
	path := filepath.Join(checkpoint, IncompleteFile)
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("a fetch into it is unfinished, so it may mix two checkpoints: `joule wait RUN` finishes the fetch if the region has a copy; "+
			"to use the directory as it is, remove %s", path)
	}
	return nil
}
