package image

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/statefile"
)

// The directories of a task's root: upper and work in the cache, the others in
// the run directory, where mounts are.
const (
	upperDir  = "upper"
	workDir   = "work"
	modelsDir = "models" // hard links to the files of its models, in the cache
	mergedDir = "root"   // the task's root file system
	bindsDir  = "binds"  // what is mounted into it
	lowersDir = "lower"  // layers seen through the user namespace, while the root is mounted
)

// rootRecord is a task's root's file: it says what the task uses, whoever asks.
type rootRecord struct {
	Version int      `json:"version"`
	ID      string   `json:"id"`
	Image   string   `json:"image"`
	Layers  []string `json:"layers"`
	IDs     IDs      `json:"ids"`
	Owned   []string `json:"owned,omitempty"` // see owner
	Models  []string `json:"models,omitempty"`
	Boot    string   `json:"boot,omitempty"` // in which it was mounted

	keepsNothing bool // see DiscardKept
}

// RootOptions say how a root is made.
type RootOptions struct {
	// MapIDs gives the task a range of ids of its own.
	MapIDs bool
	IDs    []uint32 // that it needs besides those of every task, and of the image's files
	Binds  []Bind
	// DiskLimit is the task's, in bytes. It gets no kept directories beyond that; 0: any.
	DiskLimit int64
}

// Bind is a directory or file that the task will have mounted.
type Bind struct {
	Source string
	// Below is a directory that Source lies in and tasks may write to: no symbolic
	// link below it is followed. "": Source is the host's own.
	Below string
	// Plain leaves the ids as they are on the host, as for /sys.
	Plain bool
	// ReadOnly makes the mount so.
	ReadOnly bool
	// Own: the directory is the task's alone. Where its file system can't show
	// the task's ids, what is in it is given to the task instead.
	Own bool
	// Model is mounted instead of Source, and stays in the cache until Unmount.
	Model *Image
	// Kept names a directory that outlives the task (see KeptName). Source is then a path in it.
	Kept string
	// IsCache says that nothing checks the kept files, so a reboot, which may have lost some of their data, discards them.
	IsCache bool
}

// Root is a mounted root.
type Root struct {
	Dir   string   // where it is mounted
	IDs   IDs      // the zero value: the host's
	Binds []string // where each of the options' binds is mounted, its ids mapped
}

func (s *Store) rootDir(id string) string { return s.path(rootsDir, id) }

// UpperDir is where what a task writes to its root is on the host's disk.
func (s *Store) UpperDir(id string) string { return filepath.Join(s.rootDir(id), upperDir) }

func (s *Store) runDir(id string) string { return filepath.Join(s.cfg.RunDir, "roots", id) }
func (s *Store) idsDir() string          { return filepath.Join(filepath.Dir(s.cfg.RunDir), "ids") }

// Mount makes a task's root of an image: its layers read-only below, a new
// directory of the task's own above. The image can't be removed until Unmount.
// id is a file name; a root that is there under it must be unmounted first.
func (s *Store) Mount(im *Image, id string, opt RootOptions) (*Root, error) {
	if id == "" || id == "." || id == ".." || strings.ContainsAny(id, "/\x00\n") {
		return nil, fmt.Errorf("mount root: id %q is not a file name", id)
	}
	rec := &rootRecord{Version: cacheVersion, ID: id, Image: im.id}
	rec.Boot, _, _ = machine.BootID() // hostd doesn't start without it
	s.mu.Lock()
	if s.roots[id] != nil {
		s.mu.Unlock()
		return nil, fmt.Errorf("mount root of %q: %w", id, os.ErrExist)
	}
	rec.Layers = slices.Clone(s.images[im.id].rec.Layers)
	for _, b := range opt.Binds {
		if b.Model != nil {
			rec.Models = append(rec.Models, b.Model.id)
		}
	}
	s.roots[id] = rec
	s.mu.Unlock()
	root, err := s.mount(rec, opt)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("mount root of image %q: %w", im.Ref, err), s.Unmount(id))
	}
	return root, nil
}

func (s *Store) mount(rec *rootRecord, opt RootOptions) (*Root, error) {
	dir, run := s.rootDir(rec.ID), s.runDir(rec.ID)
	// Users other than the task's must not reach into its root, and the task's
	// own must: the way there is open to all, the last directory to it alone.
	if err := errors.Join(os.MkdirAll(dir, 0o700), passable(filepath.Dir(s.cfg.RunDir), s.cfg.RunDir, filepath.Dir(run)), os.Mkdir(run, 0o700)); err != nil {
		return nil, err
	}
	opt.Binds = slices.Clone(opt.Binds)
	s.discardUnfit(rec, opt)
	for i := range opt.Binds {
		if b := &opt.Binds[i]; b.Model != nil {
			b.Source = filepath.Join(dir, modelsDir, strconv.Itoa(i))
			if err := s.linkModel(b.Model, b.Source); err != nil {
				return nil, err
			}
		}
		if b := &opt.Binds[i]; b.Kept != "" {
			kept, err := s.takeKept(rec.ID, b.Kept)
			if err != nil {
				return nil, err
			}
			b.Source, b.Below = filepath.Join(kept, b.Source), dir
		}
	}
	given := insideOwned(opt.Binds)
	var release func()
	var err error
	if opt.Binds, release, err = pinSources(opt.Binds); err != nil {
		return nil, err
	}
	defer release()
	var ns *os.File
	if opt.MapIDs {
		if rec.IDs, err = takeIDs(s.idsDir(), dir); err != nil {
			return nil, err
		}
		high, err := s.highIDs(rec.Layers, opt.IDs)
		if err != nil {
			return nil, err
		}
		rec.IDs = rec.IDs.withHigh(high)
		if ns, err = s.namespace(rec.IDs); err != nil {
			return nil, err
		}
		defer ns.Close()
		for i := range opt.Binds {
			if b := &opt.Binds[i]; !b.Plain && !s.canMap(ns, b.Source) {
				b.Plain = b.Own || given[i] || b.ReadOnly && isPublicFile(b.Source)
				if b.Own {
					rec.Owned = append(rec.Owned, b.Source)
				}
			}
		}
	}
	// There before it is acted on: whoever finds a root knows what it uses. A power failure
	// takes the mounts with it, and what is left is of no use.
	if err := statefile.Put(filepath.Join(dir, rootFile), rec); err != nil {
		return nil, err
	}
	if err := s.own(rec); err != nil {
		return nil, err
	}
	lowers, err := s.lowers(rec, run, ns)
	if err != nil {
		return nil, err
	}
	root := &Root{Dir: filepath.Join(run, mergedDir), IDs: rec.IDs}
	owner := int(rec.IDs.First)
	if err := s.makeUpper(rec, dir, lowers); err != nil {
		return nil, err
	}
	for _, d := range []string{run, root.Dir, filepath.Join(run, bindsDir)} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return nil, err
		}
		if err := os.Chown(d, owner, owner); err != nil {
			return nil, err
		}
	}
	if err := mountOverlay(root.Dir, lowers, filepath.Join(dir, upperDir), filepath.Join(dir, workDir)); err != nil {
		return nil, err
	}
	// The overlay has its own copies of these mounts. The kernel takes its time to let go of
	// them, in which others are made.
	left := make(chan error, 1)
	go func() { left <- leaveLowers(lowers, ns) }()
	err = s.bindAll(root, opt.Binds, filepath.Join(run, bindsDir), ns)
	if err = errors.Join(err, <-left); err != nil {
		return nil, err
	}
	return root, nil
}

// bindAll mounts what the task will have mounted below dir.
func (s *Store) bindAll(root *Root, binds []Bind, dir string, ns *os.File) error {
	for i, b := range binds {
		to, err := s.bind(b, filepath.Join(dir, strconv.Itoa(i)), ns)
		if err != nil {
			return err
		}
		root.Binds = append(root.Binds, to)
	}
	return nil
}

// leaveLowers unmounts what lowers has mounted.
func leaveLowers(lowers []string, ns *os.File) error {
	if ns == nil {
		return nil
	}
	for _, at := range lowers {
		if err := unix.Unmount(at, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("unmount %q: %w", at, err)
		}
	}
	return nil
}

// isPublicFile says whether everyone may read a file, as /etc/resolv.conf: its
// owner doesn't matter.
func isPublicFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o004 != 0
}

// passable makes directories that every user may pass through, whatever our
// umask. Those that are there and let nobody through are opened.
func passable(dirs ...string) error {
	for _, d := range dirs {
		if err := os.MkdirAll(d, 0o711); err != nil {
			return err
		}
		info, err := os.Stat(d)
		if err == nil && info.Mode().Perm()&0o001 == 0 {
			err = os.Chmod(d, info.Mode().Perm()|0o111)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// lowers are the directories of the layers, the uppermost first.
func (s *Store) lowers(rec *rootRecord, run string, ns *os.File) ([]string, error) {
	var out []string
	for i, l := range slices.Backward(rec.Layers) {
		fs := s.path(layersDir, l, fsDir)
		if ns != nil {
			at := filepath.Join(run, lowersDir, strconv.Itoa(i))
			if err := os.MkdirAll(at, 0o700); err != nil {
				return nil, err
			}
			if err := bindMapped(fs, at, ns, unix.MOUNT_ATTR_RDONLY); err != nil {
				return nil, err
			}
			fs = at
		}
		out = append(out, fs)
		s.mu.Lock()
		opaque := s.layers[l].rec.Opaque
		s.mu.Unlock()
		if opaque {
			break
		}
	}
	return out, nil
}

// makeUpper makes the task's own directory. What it has of a directory is what
// overlayfs shows of it, so it starts with the attributes that the image gives:
// those of the root, and of directories that a layer only implied.
func (s *Store) makeUpper(rec *rootRecord, dir string, lowers []string) error {
	upper := filepath.Join(dir, upperDir)
	for _, d := range []string{upper, filepath.Join(dir, workDir)} {
		if err := os.Mkdir(d, 0o700); err != nil { // copyAttributes sets the upper one's
			return err
		}
	}
	if err := copyAttributes(lowers[0], upper); err != nil {
		return err
	}
	implied, err := s.implied(rec.Layers[len(rec.Layers)-len(lowers):])
	if err != nil {
		return err
	}
	return describeImplied(upper, lowers, implied)
}

// implied reads which directories each layer only implied, the uppermost layer
// first. That isn't kept in memory: layers are many.
func (s *Store) implied(layers []string) ([]map[string]bool, error) {
	var out []map[string]bool
	names := 0
	for _, l := range slices.Backward(layers) {
		rec, err := statefile.Read[layerRecord](s.path(layersDir, l, layerFile))
		if err != nil {
			return nil, err
		}
		dirs := map[string]bool{}
		for _, d := range rec.Implied {
			dirs[d] = true
			names += len(d)
		}
		if names > impliedBytesMax {
			return nil, errImplied
		}
		out = append(out, dirs)
	}
	return out, nil
}

// describeImplied gives every directory whose uppermost layer only implied it
// the attributes of the layer that describes it.
func describeImplied(upper string, lowers []string, implied []map[string]bool) error {
	all := map[string]bool{}
	for _, dirs := range implied {
		maps.Copy(all, dirs)
	}
	for _, d := range slices.Sorted(maps.Keys(all)) { // parents first
		from := describedBy(lowers, d, implied)
		if from == "" {
			continue
		}
		at := filepath.Join(upper, d)
		if err := mkdirLike(upper, lowers, path.Dir(d)); err != nil {
			return err
		}
		if err := os.Mkdir(at, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
		if err := copyAttributes(from, at); err != nil {
			return err
		}
	}
	return nil
}

// mkdirLike makes a directory of the upper one, and its parents, as the layers
// have them.
func mkdirLike(upper string, lowers []string, dir string) error {
	if dir == "." {
		return nil
	}
	if err := mkdirLike(upper, lowers, path.Dir(dir)); err != nil {
		return err
	}
	err := os.Mkdir(filepath.Join(upper, dir), 0o755)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, l := range lowers {
		if look(l, dir) == isDir {
			return copyAttributes(filepath.Join(l, dir), filepath.Join(upper, dir))
		}
	}
	return nil
}

// describedBy finds the layer below one that only implied dir that describes
// it: "" where none does, or where the uppermost layer itself does, or hides it.
func describedBy(lowers []string, dir string, implied []map[string]bool) string {
	skipped := false
	for i, l := range lowers {
		switch look(l, dir) {
		case isAbsent:
		case isHidden:
			return ""
		case isDir:
			if !implied[i][dir] {
				if skipped {
					return filepath.Join(l, dir)
				}
				return ""
			}
			skipped = true
		}
	}
	return ""
}

// What a layer has at a path.
type presence int

const (
	isAbsent presence = iota
	isDir
	isHidden // something else, or nothing, and what is below isn't seen
)

// look says what a layer has at a path, as overlayfs sees it: no link is
// followed.
func look(layer, dir string) presence {
	at := layer
	for part := range strings.SplitSeq(dir, "/") {
		var mark [2]byte
		n, err := unix.Lgetxattr(at, "trusted.overlay.opaque", mark[:])
		opaque := err == nil && n == 1 && mark[0] == 'y'
		at = filepath.Join(at, part)
		info, err := os.Lstat(at)
		switch {
		case err != nil && opaque:
			return isHidden
		case err != nil:
			return isAbsent
		case !info.IsDir():
			return isHidden
		}
	}
	return isDir
}

// copyAttributes gives a directory another's owner and mode.
func copyAttributes(from, to string) error {
	var st unix.Stat_t
	if err := unix.Lstat(from, &st); err != nil {
		return err
	}
	if err := os.Lchown(to, int(st.Uid), int(st.Gid)); err != nil {
		return err
	}
	return unix.Chmod(to, st.Mode&0o7777)
}

// bind mounts what a task will see at another place, where the task's runtime
// can reach it.
func (s *Store) bind(b Bind, at string, ns *os.File) (string, error) {
	info, err := os.Stat(b.Source)
	if err != nil {
		return "", err
	}
	if info.IsDir() {
		err = os.Mkdir(at, 0o700)
	} else {
		err = os.WriteFile(at, nil, 0o600)
	}
	if err != nil {
		return "", err
	}
	if b.Plain {
		ns = nil
	}
	attrs := uint64(unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV)
	if b.ReadOnly {
		attrs |= unix.MOUNT_ATTR_RDONLY
	}
	return at, bindMapped(b.Source, at, ns, attrs)
}
