package devcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// killBelow ends every process that uses dir, with its descendants, and waits until they have
// ended. Examples are the log collector of an agent that was killed, and a shim whose hostd is gone.
func killBelow(dir string) error {
	// A process may start another during the search, as the plugin does when hostd is killed.
	killed := map[int]bool{}
	var err error
	for {
		before := len(killed)
		err = errors.Join(err, killNewBelow(dir, killed))
		if len(killed) == before {
			return errors.Join(err, awaitEnd(killed))
		}
	}
}

// awaitEnd waits until killed processes have ended, and so have closed their sockets.
func awaitEnd(killed map[int]bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), killWait)
	defer cancel()
	return poll(ctx, "killed processes to end", func() error {
		const state, threads = 0, 17
		for pid := range killed {
			stat := statOf(pid)
			if len(stat) > threads && (stat[state] != "Z" || stat[threads] != "1") {
				thawV1(pid)
				return fmt.Errorf("process %d is alive", pid)
			}
		}
		return nil
	})
}

// killNewBelow kills the processes of dir that aren't in killed, and adds them to it.
func killNewBelow(dir string, killed map[int]bool) error {
	pids, err := processesOf(dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, pid := range pids {
		if killed[pid] {
			continue
		}
		killed[pid] = true
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			errs = append(errs, fmt.Errorf("kill leftover process %d: %w", pid, err))
		}
	}
	return errors.Join(errs...)
}

// processesOf returns the processes that use one of dirs, and their descendants. It leaves out this process.
func processesOf(dirs ...string) ([]int, error) {
	procs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	var pids []int
	for _, proc := range procs {
		pid, err := strconv.Atoi(filepath.Base(proc))
		if err != nil || pid == os.Getpid() {
			continue
		}
		if slices.ContainsFunc(dirs, func(dir string) bool { return uses(proc, dir) }) {
			pids = append(pids, pid)
		}
	}
	return slices.DeleteFunc(withDescendants(pids), func(pid int) bool { return pid == os.Getpid() }), nil
}

// uses reports whether a process runs the cluster in dir, or dir holds its TMPDIR, its program, or a file
// that it has open for writing. Reading or naming a file doesn't count: users follow the logs,
// and a starting cluster reads the directories of the others.
func uses(proc, dir string) bool {
	environment, _ := os.ReadFile(filepath.Join(proc, "environ")) // a process that has ended has none
	for variable := range strings.SplitSeq(string(environment), "\x00") {
		if variable == dirVariable+"="+dir || strings.HasPrefix(variable+"/", tmpVariable+dir+"/") {
			return true
		}
	}
	// The links in /proc have resolved paths.
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	if program, err := os.Readlink(filepath.Join(proc, "exe")); err == nil && strings.HasPrefix(program, dir+"/") {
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
