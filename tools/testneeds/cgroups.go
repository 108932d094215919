package testneeds

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// cgroupsFile lists a sandbox's cgroups in its directory, for whoever removes them.
	cgroupsFile = "cgroups"
	// removeWait bounds how long killed processes may take to leave their cgroups.
	removeWait = 30 * time.Second
)

// hierarchy is a mounted cgroup hierarchy.
type hierarchy struct {
	mount string
	group string // the directory of the sandbox's cgroup
	isV2  bool
}

// findHierarchies returns the machine's hierarchies, each with a place for a cgroup of the given name.
func findHierarchies(name string) ([]hierarchy, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	var found []hierarchy
	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // number, controllers, path
		h := hierarchy{mount: filepath.Join(cgroupRoot, strings.TrimPrefix(fields[1], "name=")), isV2: fields[1] == ""}
		if h.isV2 && exists(cgroupRoot+"/unified") {
			h.mount += "/unified"
		}
		if !exists(h.mount + "/cgroup.procs") {
			continue
		}
		// On v1, the sandbox goes below the caller's cgroup, so that the caller's limits hold for it.
		// On v2, a cgroup with processes can't give controllers to its children.
		h.group = filepath.Join(h.mount, name)
		if parent := filepath.Join(h.mount, fields[2]); !h.isV2 && exists(parent) {
			h.group = filepath.Join(parent, name)
		}
		found = append(found, h)
	}
	return found, nil
}

// enterCgroups moves this process into new cgroups, which the children of this thread take for the roots of their hierarchies.
func enterCgroups(dir string) error {
	hierarchies, err := findHierarchies("joule-test-" + filepath.Base(dir))
	if err != nil {
		return err
	}
	var groups []string
	for _, h := range hierarchies {
		groups = append(groups, h.group)
	}
	if err := os.WriteFile(filepath.Join(dir, cgroupsFile), []byte(strings.Join(groups, "\n")), 0o600); err != nil {
		return err
	}
	for _, h := range hierarchies {
		if err := join(h.group); err != nil {
			return err
		}
	}
	if err := unix.Unshare(unix.CLONE_NEWCGROUP); err != nil {
		return fmt.Errorf("make a cgroup namespace: %w", err)
	}
	for _, h := range hierarchies {
		// Only the machine's root cgroup, which has no type, may have both processes and controllers for its children.
		if h.isV2 && !exists(h.mount+"/cgroup.type") {
			err = errors.Join(err, delegate(h.mount))
		}
		if h.isV2 {
			err = errors.Join(err, join(h.group+"/tests"), delegate(h.group))
		}
		if filepath.Base(h.mount) == "unified" {
			err = errors.Join(err, showControllers(h))
		}
		err = errors.Join(err, replaceMount(h.mount, h.group))
	}
	return err
}

// showControllers shows the machine's list of v2 controllers in the sandbox. By that list, crun refuses a machine that
// mixes v1 and v2. A copy is mounted, because programs would take a mount of the file itself for another hierarchy.
func showControllers(h hierarchy) error {
	const copied = insideFile + "/controllers"
	list, err := os.ReadFile(h.mount + "/cgroup.controllers")
	if err != nil {
		return err
	}
	if err := os.WriteFile(copied, list, 0o644); err != nil {
		return err
	}
	return mount(copied, h.group+"/cgroup.controllers", "", unix.MS_BIND, "")
}

// join makes a cgroup, and moves this process into it.
func join(group string) error {
	if err := errors.Join(os.Mkdir(group, 0o755), os.Chmod(group, 0o755)); err != nil {
		return err
	}
	// A new cpuset of v1 has no cores, and takes no process until it gets some.
	for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
		value, err := os.ReadFile(filepath.Join(filepath.Dir(group), file))
		if err != nil || !exists(group+"/tasks") {
			continue
		}
		if err := os.WriteFile(filepath.Join(group, file), value, 0); err != nil {
			return err
		}
	}
	return os.WriteFile(group+"/cgroup.procs", []byte("0"), 0)
}

// delegate gives the children of a v2 cgroup the controllers that tasks need, as far as it has them.
func delegate(group string) error {
	available, err := os.ReadFile(group + "/cgroup.controllers")
	for _, name := range []string{"cpu", "cpuset", "io", "memory", "pids"} {
		if slices.Contains(strings.Fields(string(available)), name) {
			err = errors.Join(err, os.WriteFile(group+"/cgroup.subtree_control", []byte("+"+name), 0))
		}
	}
	return err
}

// removeCgroups kills the processes in the cgroups of the sandbox in dir, and removes the cgroups.
func removeCgroups(dir string) error {
	list, _ := os.ReadFile(filepath.Join(dir, cgroupsFile)) // a sandbox that didn't start has none
	for deadline := time.Now().Add(removeWait); ; time.Sleep(10 * time.Millisecond) {
		var errs []error
		for top := range strings.Lines(string(list)) {
			errs = append(errs, removeTree(strings.TrimSpace(top)))
		}
		err := errors.Join(errs...)
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// removeTree fails while a killed process is still ending.
func removeTree(top string) error {
	thaw(top)
	var errs []error
	for _, group := range slices.Backward(subtree(top)) {
		procs, _ := os.ReadFile(group + "/cgroup.procs") // the cgroup may be gone
		for word := range strings.FieldsSeq(string(procs)) {
			if pid, err := strconv.Atoi(word); err == nil && pid > 0 {
				_ = unix.Kill(pid, unix.SIGKILL) // it may have ended
			}
		}
		if err := os.Remove(group); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// thaw thaws the cgroups of v1's freezer from top down. In other hierarchies it does nothing.
func thaw(top string) {
	for _, group := range subtree(top) {
		_ = os.WriteFile(group+"/freezer.state", []byte("THAWED"), 0)
	}
}

// subtree lists a cgroup and those below it, parents first.
func subtree(top string) []string {
	var groups []string
	_ = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error { // cgroups may go meanwhile
		if err == nil && entry.IsDir() {
			groups = append(groups, path)
		}
		return nil
	})
	return groups
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
