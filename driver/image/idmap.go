package image

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/unmount"
)

// IDs are the host's user and group ids that a task's are mapped to: its ids 0 to
// IDsPerTask-1 to those from First on. The zero value maps nothing: ids are the host's.
type IDs struct {
	First uint32    `json:"first"`
	High  []IDRange `json:"high,omitempty"` // what it has of all others
}

// IDsPerTask is how many ids every task has.
const IDsPerTask = 1 << 16

// The ids that tasks get lie in the range that systemd leaves to containers.
const (
	idsFirst  = 1 << 20
	idsRanges = 4096
)

// ProbeIDs is the first id of a range that no task gets.
const ProbeIDs = idsFirst + idsRanges*IDsPerTask

// takeIDs takes a range that no task on this machine has, whichever cache its
// root is of: dir is shared by all. It is freed by freeIDs.
func takeIDs(dir, owner string) (IDs, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return IDs{}, fmt.Errorf("take ids: %w", err)
	}
	unlock, err := lockIDs(dir)
	if err != nil {
		return IDs{}, fmt.Errorf("take ids: %w", err)
	}
	defer unlock()
	for i := range idsRanges {
		path := filepath.Join(dir, strconv.Itoa(i))
		if to, err := os.Readlink(path); err == nil {
			if _, err := os.Lstat(to); !errors.Is(err, os.ErrNotExist) {
				continue
			}
			// Its owner is gone without having freed it.
			if err := os.Remove(path); err != nil {
				return IDs{}, fmt.Errorf("take ids: %w", err)
			}
		}
		if err := os.Symlink(owner, path); err != nil {
			return IDs{}, fmt.Errorf("take ids: %w", err)
		}
		return IDs{First: idsFirst + uint32(i)*IDsPerTask}, nil
	}
	return IDs{}, fmt.Errorf("take ids: all %d ranges are in use", idsRanges)
}

// lockIDs keeps everybody else on this machine from taking and freeing ids.
func lockIDs(dir string) (unlock func(), err error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() { _ = f.Close() }, nil
}

func freeIDs(dir, owner string, ids IDs) {
	if ids.First < idsFirst {
		return
	}
	unlock, err := lockIDs(dir)
	if err != nil {
		return // taken for stale, as below
	}
	defer unlock()
	path := filepath.Join(dir, strconv.Itoa(int(ids.First-idsFirst)/IDsPerTask))
	if to, err := os.Readlink(path); err == nil && to == owner {
		_ = os.Remove(path) // taken for stale where it stays
	}
}

// namespacesMax bounds the user namespaces that are kept, each by a descriptor.
const namespacesMax = 256

// namespace is userNamespace for a task. Those without high ids are kept: the next task with
// the same range needn't wait for the process that makes one.
func (s *Store) namespace(ids IDs) (*os.File, error) {
	if len(ids.High) > 0 {
		return userNamespace(ids)
	}
	s.mu.Lock()
	kept := s.namespaces[ids.First]
	s.mu.Unlock()
	if kept == nil {
		var err error
		if kept, err = userNamespace(ids); err != nil {
			return nil, err
		}
		s.mu.Lock()
		full := s.closed || len(s.namespaces) >= namespacesMax
		if !full {
			s.namespaces[ids.First] = kept // the range is one task's at a time
		}
		s.mu.Unlock()
		if full {
			return kept, nil
		}
	}
	fd, err := unix.FcntlInt(kept.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("take user namespace: %w", err)
	}
	return os.NewFile(uintptr(fd), kept.Name()), nil
}

// userNamespace returns a descriptor of a user namespace with the mapping. It
// has no process in it.
func userNamespace(ids IDs) (*os.File, error) {
	var m []syscall.SysProcIDMap
	for _, r := range ids.ranges() {
		m = append(m, syscall.SysProcIDMap{ContainerID: int(r.Task), HostID: int(r.Host), Size: int(r.Size)})
	}
	// A process that is traced stops before its first instruction: it is only
	// there for its namespace.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = []string{}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER, UidMappings: m, GidMappings: m, Ptrace: true, Pdeathsig: syscall.SIGKILL,
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("make user namespace: %w", err)
	}
	f, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", cmd.Process.Pid))
	_ = cmd.Process.Kill()
	_ = cmd.Wait() // killed, as it should be
	if err != nil {
		return nil, fmt.Errorf("make user namespace: %w", err)
	}
	return f, nil
}

// bindMapped mounts a copy of the directory or file source at target, whose ids
// are seen through the user namespace. ns nil: as they are. attrs are further
// MOUNT_ATTR_ flags.
func bindMapped(source, target string, ns *os.File, attrs uint64) error {
	fd, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return fmt.Errorf("clone mount of %q: %w", source, err)
	}
	defer unix.Close(fd)
	attr := &unix.MountAttr{Attr_set: attrs, Propagation: unix.MS_PRIVATE}
	if nofollow.IsProtected(source) { // a task follows its own links, and they can't leave its root
		attr.Attr_clr = unix.MOUNT_ATTR_NOSYMFOLLOW
	}
	if ns != nil {
		attr.Attr_set |= unix.MOUNT_ATTR_IDMAP
		attr.Userns_fd = uint64(ns.Fd())
	}
	if err := unix.MountSetattr(fd, "", unix.AT_EMPTY_PATH, attr); err != nil {
		return fmt.Errorf("map the ids of %q: %w", source, err)
	}
	if err := unix.MoveMount(fd, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return fmt.Errorf("mount %q at %q: %w", source, target, err)
	}
	return nil
}

// MakeRunDir makes the directory for roots, and its parent, so that every user
// may pass through them.
func MakeRunDir(dir string) error { return passable(filepath.Dir(dir), dir) }

// BindSys mounts the host's sysfs, alone and read-only, at a directory.
func BindSys(at string) error {
	return bindMapped("/sys", at, nil, unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOEXEC|unix.MOUNT_ATTR_RDONLY)
}

// fileSystem is one, as far as its mounts' ids are concerned.
type fileSystem struct {
	device uint64
	kind   int64
}

// mappableMax bounds the file systems that are known: each task's secrets are one.
const mappableMax = 1024

// canMap is the function of that name, which takes the kernel some time, but for file systems
// that have shown that they can.
func (s *Store) canMap(ns *os.File, path string) bool {
	var file unix.Stat_t
	var fs unix.Statfs_t
	known := unix.Stat(path, &file) == nil && unix.Statfs(path, &fs) == nil
	on := fileSystem{file.Dev, fs.Type}
	s.mu.Lock()
	can := known && s.mappable[on]
	s.mu.Unlock()
	if can {
		return true
	}
	if canMap(ns, path) != nil {
		return false
	}
	if known {
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.mappable) >= mappableMax {
			clear(s.mappable)
		}
		s.mappable[on] = true
	}
	return true
}

// canMap says whether the file system of a directory or file can be seen through
// a user namespace on this kernel: nil, or why not.
func canMap(ns *os.File, path string) error {
	fd, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return fmt.Errorf("clone mount of %q: %w", path, err)
	}
	defer unix.Close(fd)
	if err := unix.MountSetattr(fd, "", unix.AT_EMPTY_PATH, &unix.MountAttr{
		Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(ns.Fd())}); err != nil {
		return fmt.Errorf("map the ids of %q: %w", path, err)
	}
	return nil
}

// CanMapIDs says whether tasks can have roots whose ids are their own: nil, or
// why not. It tries: an overlay of a mapped directory takes Linux 5.19.
func (s *Store) CanMapIDs() error {
	return tryMapped(filepath.Join(s.cfg.RunDir, "trial"), s.path(tmpDir, "trial"))
}

// TryMappedOverlay says the same of a cache on the file system of dir. It leaves
// nothing.
func TryMappedOverlay(dir string) error {
	trial := trialDir(dir)
	return tryMapped(filepath.Join(trial, "run"), trial)
}

// tryMapped mounts below run what it makes on disk, and removes both.
func tryMapped(run, disk string) (err error) {
	clean := func() error { return errors.Join(unmount.Below(run), os.RemoveAll(run), os.RemoveAll(disk)) }
	if err := clean(); err != nil { // an earlier process was killed here
		return err
	}
	defer func() { err = errors.Join(err, clean()) }()
	for _, d := range []string{run + "/lower", run + "/root", disk + "/layer", disk + "/upper", disk + "/work"} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return err
		}
	}
	ns, err := userNamespace(IDs{First: idsFirst})
	if err != nil {
		return err
	}
	defer ns.Close()
	if err := bindMapped(disk+"/layer", run+"/lower", ns, unix.MOUNT_ATTR_RDONLY); err != nil {
		return err
	}
	return mountOverlay(run+"/root", []string{run + "/lower"}, disk+"/upper", disk+"/work")
}
