package localdirs

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/joulecloud/joule/internal/filetree"
)

// Inventory lists the entries of a local directory that were sent or fetched, as they were then. All else there is the user's.
type Inventory []Noted

// Noted is an entry of an Inventory.
type Noted struct {
	Name    []byte // JSON would change a string that isn't UTF-8
	Type    fs.FileMode
	Size    int64
	ModTime int64
	Link    []byte `json:",omitempty"` // a symbolic link's target
	Sum     uint32 `json:",omitempty"` // a checksum of an unfinished run's result; 0: unknown
}

func (n Noted) matches(info fs.FileInfo) bool {
	if info.Mode().Type() != n.Type {
		return false
	}
	return info.IsDir() || info.Size() == n.Size && info.ModTime().UnixNano() == n.ModTime
}

// TakeInventory notes the named entries, as far as they exist.
func TakeInventory(dir string, names []string) (inv Inventory) {
	for _, name := range names {
		path := filepath.Join(dir, filepath.FromSlash(name))
		info, err := os.Lstat(path)
		if err != nil {
			continue
		}
		link := ""
		if info.Mode().Type() == fs.ModeSymlink {
			link = linkTarget(path)
		}
		inv.Add(name, link, info)
	}
	return inv
}

// Add notes an entry. link is a symbolic link's target.
func (inv *Inventory) Add(name, link string, info fs.FileInfo) {
	*inv = append(*inv, Noted{Name: []byte(name), Type: info.Mode().Type(), Size: info.Size(), ModTime: info.ModTime().UnixNano(), Link: []byte(link)})
}

func linkTarget(path string) string {
	target, _ := os.Readlink(path) // it may just have been removed
	return filepath.ToSlash(target)
}

// Names lists the entries.
func (inv Inventory) Names() (names []string) {
	for _, n := range inv {
		names = append(names, string(n.Name))
	}
	return names
}

func (inv Inventory) byName() map[string]Noted {
	noted := map[string]Noted{}
	for _, n := range inv {
		noted[string(n.Name)] = n
	}
	return noted
}

// Replace follows a fetch. It removes the entries that the fetch lacks, unless they have changed, and notes the fetched ones.
func (inv *Inventory) Replace(dir string, fetched []string) error {
	previous := *inv
	*inv = TakeInventory(dir, fetched)
	if len(previous) == 0 {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	isFetched := filetree.OneOf(fetched)
	for _, n := range slices.Backward(previous) { // files before their directory
		name := string(n.Name)
		if isFetched(name) {
			continue
		}
		if info, err := root.Lstat(name); err == nil && n.matches(info) {
			_ = root.Remove(name) // fails for a directory with the user's files
		}
	}
	return root.Close()
}

// fileManagersFiles appear in a directory when somebody looks at it.
var fileManagersFiles = []string{".DS_Store", "Thumbs.db", "desktop.ini"}

// changes ignores the files that file managers and killed fetches leave.
func (inv Inventory) changes(dir string, after time.Time, skip func(name string) bool) (names []string) {
	noted := inv.byName()
	ignored := append([]string{IncompleteFile, NewSavedOutFile, ResultsFile}, fileManagersFiles...)
	isSkipped := func(name string) bool { return name == StateDir || skip != nil && skip(name) }
	_ = filetree.Walk(dir, isSkipped, func(e filetree.Entry) error { // the directory may not exist yet
		n, isNoted := noted[e.Name]
		isRuns := isNoted && n.matches(e.Info)
		isIgnored := slices.Contains(ignored, e.Info.Name()) || !e.Info.Mode().IsRegular()
		if !isRuns && !isIgnored && e.Info.ModTime().After(after) {
			names = append(names, e.Name)
		}
		return nil
	})
	return names
}

// Forget leaves some entries to the user.
func (inv *Inventory) Forget(names []string) {
	isNamed := filetree.OneOf(names)
	*inv = slices.DeleteFunc(*inv, func(n Noted) bool { return isNamed(string(n.Name)) })
}

// Only returns the named entries.
func (inv Inventory) Only(names []string) Inventory {
	isNamed := filetree.OneOf(names)
	return slices.DeleteFunc(slices.Clone(inv), func(n Noted) bool { return !isNamed(string(n.Name)) })
}

// Changed returns the entries that dir no longer has as they were noted.
func (inv Inventory) Changed(dir string) (names []string) {
	for _, n := range inv {
		path := filepath.Join(dir, string(n.Name))
		info, err := os.Lstat(path)
		if err != nil || !n.matches(info) || len(n.Link) > 0 && string(n.Link) != linkTarget(path) {
			names = append(names, string(n.Name))
		}
	}
	return names
}

// files returns the regular files.
func (inv Inventory) files() Inventory {
	return slices.DeleteFunc(slices.Clone(inv), func(n Noted) bool { return !n.Type.IsRegular() })
}

// updatedBy returns the entries of both inventories. Of two versions, it takes the later inventory's.
func (inv Inventory) updatedBy(later Inventory) Inventory {
	updated := slices.Clone(inv)
	updated.Forget(later.Names())
	return append(updated, later...)
}

// newerThan returns the files that others lacks, or has only in older versions.
func (inv Inventory) newerThan(others Inventory) Inventory {
	newest := map[string]int64{}
	for _, n := range others {
		newest[string(n.Name)] = max(newest[string(n.Name)], n.ModTime)
	}
	return slices.DeleteFunc(slices.Clone(inv), func(n Noted) bool { return !n.Type.IsRegular() || n.ModTime <= newest[string(n.Name)] })
}

// Refresh notes some of the entries again.
func (inv *Inventory) Refresh(dir string, names []string) {
	fresh := TakeInventory(dir, inv.Only(names).Names())
	inv.Forget(names)
	*inv = append(*inv, fresh...)
}
