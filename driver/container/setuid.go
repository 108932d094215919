package container

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
)

// What a task's root writes through a bind mount belongs to the host's root. If it were
// set-user-ID, any user of the host who could reach it could become root. So the allocation's
// directory is closed to them, and a task that can write anywhere else may not set that bit.

// closeAllocation closes the allocation's directory to all users but root. Nomad's agent is root,
// and no task has that directory mounted.
func closeAllocation(req *hostapi.StartRequest) error {
	dir := filepath.Dir(req.AllocDir)
	if filepath.Base(dir) != req.AllocID {
		return nil // it isn't Nomad's
	}
	if err := os.Chmod(dir, 0o700); err != nil {
		return fmt.Errorf("alloc_dir: close it to the host's users: %w", err)
	}
	return nil
}

// exposesSetUID reports whether the host's users could run a set-user-ID file that the task
// has written into one of its mounts.
func exposesSetUID(mounts []oci.Mount) bool {
	return slices.ContainsFunc(mounts, func(m oci.Mount) bool {
		var fs unix.Statfs_t
		noSetUID := unix.Statfs(m.Source, &fs) == nil && fs.Flags&(unix.ST_NOSUID|unix.ST_NOEXEC) != 0
		return !m.ReadOnly && !noSetUID && !belowClosedDir(m.Source)
	})
}

// belowClosedDir reports whether path lies below a directory that only root may enter. The mode
// of path itself doesn't count, since the task can change it.
func belowClosedDir(path string) bool {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return false
	}
	for dir := filepath.Dir(path); dir != "/"; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err == nil && info.Sys().(*syscall.Stat_t).Uid == 0 && info.Mode().Perm()&0o011 == 0 {
			return true
		}
	}
	return false
}

// writableRoots returns the task's mounts, with each volume replaced by the directory that the
// supplier has opened. Tasks can change the mode of everything below that.
func (c *Isolation) writableRoots(req *hostapi.StartRequest, t *oci.Task) []oci.Mount {
	roots := slices.Clone(t.Mounts)
	for _, v := range req.Volumes {
		m, err := c.volume(req, v)
		if err != nil {
			continue // the start fails later
		}
		if slices.Contains(c.AllowPaths, m.Below) {
			m.Source = m.Below
		} else {
			m.Source = req.AllocDir
		}
		roots = append(roots, m)
	}
	return roots
}
