package devcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// PowerOff kills the host's Nomad client, hostd, shims and tasks at once, as a power failure does.
func (h *Host) PowerOff() error {
	daemons, err := processesOf(h.dir, h.Agent.tmp)
	if err != nil {
		return err
	}
	var errs []error
	signal := func(sig syscall.Signal, pids []int) {
		for _, pid := range pids {
			if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
				errs = append(errs, fmt.Errorf("process %d of %s: %w", pid, h.Name, err))
			}
		}
	}
	signal(syscall.SIGSTOP, daemons) // so that none reacts to another's death
	for end := time.Now().Add(stopWait); slices.ContainsFunc(daemons, running) && time.Now().Before(end); {
		runtime.Gosched()
	}
	all := append(daemons, h.taskProcesses()...)
	signal(syscall.SIGKILL, all)
	for _, pid := range all {
		thawV1(pid)
	}
	<-h.Agent.Done()
	return errors.Join(errs...)
}

// stopWait bounds how long the kernel may take to stop processes.
const stopWait = time.Second

// running reports whether a process has neither stopped nor ended. SIGSTOP takes effect only once it is
// scheduled.
func running(pid int) bool {
	f := statOf(pid)
	return len(f) > 0 && f[0] != "T" && f[0] != "Z"
}

// withDescendants returns pids, followed by all their descendants.
func withDescendants(pids []int) []int {
	procs, _ := filepath.Glob("/proc/[0-9]*")
	children := map[int][]int{}
	for _, proc := range procs {
		pid, _ := strconv.Atoi(filepath.Base(proc))
		if f := statOf(pid); len(f) > 1 {
			parent, _ := strconv.Atoi(f[1])
			children[parent] = append(children[parent], pid)
		}
	}
	for i := 0; i < len(pids); i++ {
		for _, child := range children[pids[i]] {
			if !slices.Contains(pids, child) {
				pids = append(pids, child)
			}
		}
	}
	return pids
}

// thawV1 thaws the task that a killed process belongs to. On cgroup v1 it dies only then.
func thawV1(pid int) {
	groups, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	for line := range strings.Lines(string(groups)) {
		if _, task, ok := strings.Cut(strings.TrimSpace(line), ":freezer:/joule/"); ok {
			_ = os.WriteFile(filepath.Join("/sys/fs/cgroup/freezer/joule", task, "freezer.state"), []byte("THAWED"), 0) // it may be gone
		}
	}
}

// statOf returns the fields of /proc/PID/stat after the name: state, parent, and so on.
func statOf(pid int) []string {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(b), ") ")
	return strings.Fields(rest)
}

// taskProcesses returns the pids in the cgroups of the host's tasks.
func (h *Host) taskProcesses() (pids []int) {
	tasks, _ := filepath.Glob(filepath.Join(h.DataDir(), "tasks", "*"))
	for _, t := range tasks {
		for _, pattern := range []string{"/sys/fs/cgroup/joule/", "/sys/fs/cgroup/*/joule/"} {
			files, _ := filepath.Glob(pattern + filepath.Base(t) + "/cgroup.procs")
			for _, f := range files {
				b, err := os.ReadFile(f)
				if err != nil {
					continue // it has ended meanwhile
				}
				for pid := range strings.FieldsSeq(string(b)) {
					if n, err := strconv.Atoi(pid); err == nil && n > 0 {
						pids = append(pids, n)
					}
				}
			}
		}
	}
	return pids
}
