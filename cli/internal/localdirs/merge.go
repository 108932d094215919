package localdirs

import (
	"bytes"
	"io/fs"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/joulecloud/joule/internal/filetree"
)

// A run returns its whole checkpoint, also the entries that it hasn't changed. On every route, such an entry must not undo
// what others have done to the local directory in the meantime (rule R6).

// Contested returns the run's entries that somebody else has replaced, or that another run has deleted.
func (r *Record) Contested(checkpoint string) Inventory {
	known := slices.Concat(r.Sent, r.written())
	changed := known.Changed(checkpoint)
	if len(changed) == 0 {
		return nil
	}
	names := TakeInventory(checkpoint, changed).Names()
	if shared := Share(checkpoint); len(shared.files()) > 0 { // otherwise the user has emptied the directory
		names = append(names, shared.deleted()...)
	}
	return known.Only(names)
}

// written returns the entries that the run has made or changed, as they were last fetched.
func (r *Record) written() Inventory {
	written := slices.Clone(r.Checkpoint)
	written.Forget(r.Sent.Names())
	return written
}

// UnchangedIn returns the entries that a run's copy of the directory has unchanged. A directory counts if all its content does.
func (inv Inventory) UnchangedIn(returned Inventory) []string {
	others := returned.byName()
	unchanged := map[string]bool{}
	for _, n := range inv {
		if other, exists := others[string(n.Name)]; exists && n.isOriginalOf(other) {
			unchanged[string(n.Name)] = true
			delete(others, string(n.Name))
		}
	}
	for name := range others {
		for dir := path.Dir(name); dir != path.Dir(dir); dir = path.Dir(dir) {
			delete(unchanged, dir)
		}
	}
	return slices.Sorted(maps.Keys(unchanged))
}

// IsOriginalOf reports whether a run's copy of the directory has the same entries, unchanged.
func (inv Inventory) IsOriginalOf(returned Inventory) bool {
	unchanged := len(inv.UnchangedIn(returned))
	return unchanged == len(inv) && unchanged == len(returned)
}

func (n Noted) isOriginalOf(other Noted) bool {
	switch {
	case n.Type != other.Type:
		return false
	case n.Type == fs.ModeSymlink:
		return bytes.Equal(n.Link, other.Link)
	}
	rounding := 10 * time.Millisecond                 // of some file systems
	if n.ModTime%1e9 == 0 || other.ModTime%1e9 == 0 { // old archives have whole seconds
		rounding = time.Second
	}
	return n.Type.IsDir() || time.Duration(n.ModTime-other.ModTime).Abs() < rounding
}

// NoteStored corrects NoteSent by the entries that others have replaced during a put, in the versions that its snapshot has.
func (r *Record) NoteStored(stored Inventory, replaced []string) {
	r.Checkpoint.Forget(replaced)
	r.Checkpoint = append(r.Checkpoint, stored.Only(replaced)...)
	r.Sent = slices.Clone(r.Checkpoint)
}

// NoteFetched follows a fetch that has left the kept entries alone. It removes the entries that the run has deleted.
func (r *Record) NoteFetched(checkpoint string, fetched, kept []string) error {
	before := slices.Clone(r.Checkpoint)
	r.Checkpoint.Forget(kept)
	r.Checkpoint.Forget(r.EarlierResults.Names())
	shared := Share(checkpoint)
	r.Checkpoint.Forget(shared.resultsList().read()) // some may have arrived since the send
	err := r.Checkpoint.Replace(checkpoint, fetched)
	r.Sent = r.Sent.Only(append(r.Sent.UnchangedIn(r.Checkpoint), kept...))
	r.Sent.Refresh(checkpoint, fetched)
	r.Checkpoint = append(r.Checkpoint, before.Only(kept)...) // the next fetch must keep them too
	before.Forget(r.Checkpoint.Names())
	shared.noteDeleted(before.Names())
	written := r.written()
	written.Forget(kept) // others have replaced these
	r.Run.Written = r.Run.Written.updatedBy(written.files()).Only(r.Checkpoint.Names())
	if r.HasOutInside {
		_ = shared.madeList().write(r.made(shared)) // without the list, more files stay
	}
	return err
}

// RemovedOrOverwritten returns the entries that the run has written, and that the user has removed or somebody has overwritten since.
func (r *Record) RemovedOrOverwritten(checkpoint string) (removed, overwritten []string) {
	changed := r.written().Changed(checkpoint)
	if len(changed) == 0 {
		return nil, nil
	}
	present := TakeInventory(checkpoint, changed)
	removed = slices.DeleteFunc(changed, filetree.OneOf(append(present.Names(), Share(checkpoint).deleted()...)))
	present = slices.DeleteFunc(present, func(n Noted) bool { return n.Type == fs.ModeSymlink }) // another run's save gives a link a new time
	return removed, present.Names()
}

// files lists the checkpoint's regular files.
func (s Shared) files() []string { return Inventory{}.changes(s.checkpoint, time.Time{}, IsOwn) }

// deleted returns the entries that fetches have removed, as far as the checkpoint still lacks them.
func (s Shared) deleted() []string {
	names := s.deletedList().read()
	return slices.DeleteFunc(names, filetree.OneOf(TakeInventory(s.checkpoint, names).Names()))
}

func (s Shared) noteDeleted(names []string) {
	const namesMax = 10_000
	names = append(s.deleted(), names...)
	names = names[max(0, len(names)-namesMax):]
	_ = s.deletedList().write(names) // without the list, more files come back
}
