package localdirs

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// IncompleteFile is in a local checkpoint while a fetch replaces its files. If the client is killed then, the file
// stays, and no run starts from a mix of two checkpoints (rule R1).
const IncompleteFile = ".joule-incomplete"

// Marker sets and removes IncompleteFile for one fetch.
type Marker struct {
	path, owner string
	isNew       bool // no earlier fetch has left the file
}

// Marker returns one for a fetch into a checkpoint.
func (r *Record) Marker(checkpoint string) *Marker {
	return &Marker{path: filepath.Join(checkpoint, IncompleteFile), owner: r.markerOwner()}
}

// markerOwner names an attached run's attempt, or else the run. It lets the next fetch recognise an unfinished one's files.
func (r *Record) markerOwner() string { return cmp.Or(r.Alloc, r.Run.ID) }

// Set precedes the first change.
func (m *Marker) Set() error {
	m.isNew = CheckComplete(filepath.Dir(m.path)) == nil
	if err := m.Remove(); err != nil { // a host may have made it a link
		return err
	}
	return os.WriteFile(m.path, []byte(m.owner), 0o600)
}

// Remove follows the last change.
func (m *Marker) Remove() error { return os.RemoveAll(m.path) }

// Undo follows a fetch that has failed, and changed nothing.
func (m *Marker) Undo() error {
	if !m.isNew {
		return nil
	}
	return m.Remove()
}

// markedAt returns when a fetch of this run began that hasn't finished.
func (r *Record) markedAt(checkpoint string) (_ time.Time, isMarked bool) {
	path := filepath.Join(checkpoint, IncompleteFile)
	owner, _ := os.ReadFile(path) // usually there is none
	info, err := os.Lstat(path)
	if err != nil || len(owner) == 0 || string(owner) != r.markerOwner() {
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
