package localdirs

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/internal/filetree"
)

// copyPrefix begins the name of a directory in a checkpoint. It has the copy in "files", and its sender's "lock".
const copyPrefix = filetree.StagePrefix + "send-"

// LinkCopy returns a copy of a checkpoint that other runs' saves don't change, so that a run starts from one save (rule R1).
// The copy consists of hard links. That suffices, because a fetch replaces files and never writes into them.
//
// LinkCopy ends the caller's turn. If it can't make the links, it returns the checkpoint itself, and release ends the turn.
func LinkCopy(checkpoint string, endTurn func()) (dir string, release func()) {
	root, err := os.OpenRoot(checkpoint)
	if err != nil {
		return checkpoint, endTurn
	}
	defer func() { _ = root.Close() }()
	removeAbandoned(root)
	name := copyPrefix + rand.Text()
	_ = root.Mkdir(name, 0o700) // if it fails, so does the next call
	lock, err := root.Create(name + "/lock")
	remove := func() {
		_ = lock.Close()
		_ = os.RemoveAll(filepath.Join(checkpoint, name)) // otherwise the next LinkCopy removes it
	}
	if err != nil || !TryLock(lock, true) || linkAll(root, name+"/files") != nil {
		remove()
		return checkpoint, endTurn
	}
	endTurn()
	return filepath.Join(checkpoint, name, "files"), remove
}

// linkAll makes a new directory in root, with root's own entries.
func linkAll(root *os.Root, dir string) error {
	if err := root.Mkdir(dir, 0o700); err != nil {
		return err
	}
	subdirs := map[string]fs.FileInfo{}
	isArriving := func(name string) bool { return name == NewSavedOutFile } // from a client of 0.7
	err := filetree.Walk(root.Name(), isArriving, func(e filetree.Entry) error {
		name := path.Join(dir, e.Name)
		if !e.Info.IsDir() {
			return root.Link(e.Name, name)
		}
		subdirs[name] = e.Info
		return root.Mkdir(name, 0o700)
	})
	for name, info := range subdirs {
		err = errors.Join(err, root.Chmod(name, info.Mode().Perm()|0o700), root.Chtimes(name, time.Time{}, info.ModTime()))
	}
	return err
}

// removeAbandoned removes the copies of commands that were killed.
func removeAbandoned(root *os.Root) {
	copies, _ := fs.Glob(root.FS(), copyPrefix+"*/files") // the pattern is valid
	for _, files := range copies {
		dir := path.Dir(files)
		lock, err := root.OpenFile(dir+"/lock", os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			continue
		}
		isAbandoned := TryLock(lock, true)
		_ = lock.Close()
		if isAbandoned {
			_ = root.RemoveAll(dir)
		}
	}
}
