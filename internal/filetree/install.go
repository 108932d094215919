package filetree

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
)

// Item is an entry that has arrived. Its paths are clean, have slashes, and lie below the root.
type Item struct {
	Name   string
	Staged string      // where a file or link waits; "": it is a directory
	Mode   fs.FileMode // of a directory that is made
	// Link is the target of a link that must not lead out of the root. It is "" for other items, and for a trusted sender's links.
	Link string
}

// installation is one call of Install.
type installation struct {
	root    *os.Root
	parents Parents
	aside   string // the directory with the replaced entries
	dirs    map[string]bool
	undo    []func() error
}

// Install moves items to their names, each directory before its content. If it fails, the root has its earlier files
// again. It returns the links that it has refused to make.
//
// No item is written through an untrusted link that has arrived with it. Callers look at the root beforehand to protect
// some of its entries, and such a link would let the sender reach those under another name.
func Install(root *os.Root, items []Item) (refused []string, _ error) {
	in := &installation{root: root, parents: Parents{Root: root}, aside: StagePrefix + rand.Text(), dirs: map[string]bool{}}
	defer in.parents.Close()
	if err := root.Mkdir(in.aside, 0o700); err != nil {
		return nil, err
	}
	for _, item := range items {
		if item.Staged == "" {
			in.dirs[item.Name] = true
		}
	}
	var links []Item
	for _, item := range items {
		var err error
		switch {
		case item.Staged == "":
			err = in.makeDir(item)
		case item.Link == "":
			err = in.replace(item)
		case in.isSafe(item):
			links = append(links, item)
		default:
			refused = append(refused, item.Name)
		}
		if err != nil {
			return nil, errors.Join(err, in.rollBack())
		}
	}
	if err := in.installLinks(links, items); err != nil {
		return nil, errors.Join(err, in.rollBack())
	}
	return refused, root.RemoveAll(in.aside)
}

// installLinks fails if the links change where one of the items' directories is. Callers go on using the items' names, to
// set times and to remove entries later, and would then reach other files.
func (in *installation) installLinks(links, items []Item) error {
	if len(links) == 0 {
		return nil
	}
	places, err := in.locateDirs(items)
	if err != nil {
		return err
	}
	for _, link := range links {
		link.Name = path.Join(places[path.Dir(link.Name)], path.Base(link.Name))
		if err := in.replace(link); err != nil {
			return err
		}
	}
	for dir, place := range places {
		if now, err := in.resolve(dir); err != nil || now != place {
			return &fs.PathError{Op: "replace", Path: dir, Err: errors.New("a link that has arrived changes where it leads, so nothing was changed")}
		}
	}
	return nil
}

// locateDirs resolves the items that are directories, and the other items' parents.
func (in *installation) locateDirs(items []Item) (map[string]string, error) {
	places := map[string]string{}
	for _, item := range items {
		dir := item.Name
		if item.Staged != "" {
			dir = path.Dir(item.Name)
		}
		if _, isKnown := places[dir]; isKnown {
			continue
		}
		place, err := in.resolve(dir)
		if err != nil {
			return nil, err
		}
		places[dir] = place
	}
	return places, nil
}

// resolve returns a directory's name without the links in its path.
func (in *installation) resolve(dir string) (string, error) {
	top, err := filepath.EvalSymlinks(in.root.Name())
	if err != nil {
		return "", err
	}
	resolved, err := filepath.EvalSymlinks(filepath.Join(top, dir))
	if err != nil {
		return "", err
	}
	name, err := filepath.Rel(top, resolved)
	return filepath.ToSlash(name), err
}

func (in *installation) rollBack() error {
	in.parents.Close() // Windows removes no open directory
	for _, undo := range slices.Backward(in.undo) {
		if err := undo(); err != nil {
			return fmt.Errorf("the replaced files are in %s: %w", in.aside, err)
		}
	}
	return in.root.RemoveAll(in.aside)
}

// isSafe judges a link where it will be. It can't climb through a directory that is itself a link.
func (in *installation) isSafe(item Item) bool {
	name := path.Base(item.Name)
	for dir := path.Dir(item.Name); dir != "."; dir = path.Dir(dir) {
		if info, err := in.root.Lstat(dir); err != nil || !info.IsDir() {
			break
		}
		name = path.Base(dir) + "/" + name
	}
	return IsInner(name, filepath.ToSlash(item.Link))
}

// makeDir keeps a directory of that name, or the user's link to one inside the root. It replaces a file, a broken link,
// and a link to another directory that has arrived, since the two would mix.
func (in *installation) makeDir(item Item) error {
	info, err := in.root.Stat(item.Name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	target, _ := in.root.Readlink(item.Name) // "" unless it is a link
	wouldMix := target != "" && in.dirs[path.Join(path.Dir(item.Name), filepath.ToSlash(target))]
	if err == nil && info.IsDir() && !wouldMix {
		return nil
	}
	if err := in.putAside(item.Name, in.root.Rename); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return in.created(item.Name, in.root.Mkdir(item.Name, item.Mode))
}

// replace never removes a directory, which may have the user's other files.
func (in *installation) replace(item Item) error {
	parent, base := in.parents.Of(item.Name)
	old, err := parent.Lstat(base)
	if err != nil {
		return in.created(item.Name, in.root.Rename(item.Staged, item.Name))
	}
	if old.IsDir() {
		return &fs.PathError{Op: "replace", Path: item.Name, Err: errors.New("a directory is in the way, so nothing was changed")}
	}
	// With a hard link, the name never lacks a file. Some file systems have none.
	if !old.Mode().IsRegular() || in.putAside(item.Name, in.root.Link) != nil {
		if err := in.putAside(item.Name, in.root.Rename); err != nil {
			return err
		}
	}
	return in.root.Rename(item.Staged, item.Name)
}

func (in *installation) putAside(name string, move func(from, to string) error) error {
	in.parents.Close() // the entry may be a link on its path
	kept := fmt.Sprint(in.aside, "/", len(in.undo))
	err := move(name, kept)
	if err == nil {
		in.undo = append(in.undo, func() error { return in.root.Rename(kept, name) })
	}
	return err
}

// created notes a new entry, unless making it has failed.
func (in *installation) created(name string, err error) error {
	if err == nil {
		in.undo = append(in.undo, func() error { return in.root.Remove(name) })
	}
	return err
}
