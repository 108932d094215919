package devcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// killBelow ends every process that still has a file below dir open for writing, or dir on
// its command line or as its place for temporary files. Examples are the log collector of an
// agent that was killed, and a shim whose hostd is gone. A file that is open only for reading
// doesn't count, because a starting cluster reads the directories of the others.
func killBelow(dir string) error {
	// A process may start another during the search, as the plugin does when hostd is killed.
	killed := map[int]bool{}
	var err error
	for {
		before := len(killed)
		err = errors.Join(err, killNewBelow(dir, killed))
		if len(killed) == before {
			return err
		}
	}
}

// killNewBelow kills the processes that use dir and aren't in killed, and adds them to it.
func killNewBelow(dir string, killed map[int]bool) error {
	var errs []error
	procs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return err
	}
	for _, proc := range procs {
		pid, err := strconv.Atoi(filepath.Base(proc))
		if err != nil || pid == os.Getpid() || killed[pid] || !uses(proc, dir) {
			continue
		}
		killed[pid] = true
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			errs = append(errs, fmt.Errorf("kill leftover process %d: %w", pid, err))
		}
	}
	return errors.Join(errs...)
}

// uses reports whether a process has to do with dir; one that ends meanwhile
// has not.
func uses(proc, dir string) bool {
	if b, err := os.ReadFile(filepath.Join(proc, "cmdline")); err == nil && strings.Contains(string(b), dir+"/") {
		return true
	}
	if b, err := os.ReadFile(filepath.Join(proc, "environ")); err == nil && strings.Contains("\x00"+string(b), "\x00"+tmpVariable+dir+"/") {
		return true
	}
	fds, _ := filepath.Glob(filepath.Join(proc, "fd", "*"))
	return slices.ContainsFunc(fds, func(fd string) bool { return writesBelow(fd, dir) })
}

// writesBelow reports whether fd, a link in /proc/PID/fd, is a file below dir that is open for writing.
func writesBelow(fd, dir string) bool {
	file, err := os.Readlink(fd)
	if err != nil || !strings.HasPrefix(file, dir+"/") {
		return false
	}
	// The link's permissions show how the file was opened.
	link, err := os.Lstat(fd)
	if err != nil || link.Mode()&0o200 == 0 {
		return false
	}
	// The process may have closed the file meanwhile, and used its number for another.
	again, err := os.Readlink(fd)
	return err == nil && again == file
}
