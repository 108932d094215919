package nomadguard

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/machine"
)

const (
	// memoryMax bounds the client, and each helper that it starts for a download or a template.
	memoryMax = 1 << 30
	// freeBytesMin is what downloads leave of a large disk.
	freeBytesMin = 4 << 30

	clientEvery  = 200 * time.Millisecond
	helpersEvery = time.Second
)

// watcher keeps the client and its helpers within their limits.
type watcher struct {
	client   *os.Process
	allocDir string
	diskMax  int64
	log      *slog.Logger
}

// watchClient kills the client when it passes a limit. It returns nil when ctx ends first.
func (w *watcher) watchClient(ctx context.Context) *overload {
	var activity sampler
	var busy busyMeter
	for machine.Sleep(ctx, clientEvery) {
		client, err := procfs.NewProc(w.client.Pid)
		if err != nil {
			continue // it has just ended
		}
		busy.add(activity.read(client))
		var cause string
		switch {
		case memoryOf(client) > memoryMax:
			cause = fmt.Sprintf("used more than %d MiB of memory", memoryMax>>20)
		case busy.isOver():
			cause = fmt.Sprintf("computed for %v without a pause", busyMax)
		default:
			continue
		}
		_ = w.client.Signal(syscall.SIGSTOP) // it may have ended
		found := inspect(client, cause)
		_ = w.client.Kill()
		return found
	}
	return nil
}

// memoryOf returns a process's own memory, without the files that it has mapped.
func memoryOf(p procfs.Proc) uint64 {
	status, _ := p.NewStatus() // a process that has ended has none
	return status.RssAnon + status.VmSwap
}

// watchHelpers kills helpers that pass a limit, until ctx ends. Nomad then fails the task that they work for.
func (w *watcher) watchHelpers(ctx context.Context) {
	var others map[int]bool
	for machine.Sleep(ctx, helpersEvery) {
		var children []procfs.Proc
		children, others = w.listChildren(others)
		for _, child := range children {
			why := w.checkHelper(ctx, child)
			if why == "" {
				continue
			}
			w.log.Warn("a helper of the Nomad client is killed", "pid", child.PID, "cause", why)
			if process, err := os.FindProcess(child.PID); err == nil {
				_ = process.Kill() // it may have ended
			}
		}
	}
}

// listChildren returns the client's children, and all other processes, which the next call needn't read again.
func (w *watcher) listChildren(known map[int]bool) (children []procfs.Proc, others map[int]bool) {
	all, _ := procfs.AllProcs() // the next call tries again
	others = make(map[int]bool, len(all))
	for _, p := range all {
		if !known[p.PID] {
			stat, err := p.Stat()
			if err == nil && stat.PPID == w.client.Pid {
				children = append(children, p)
				continue
			}
		}
		others[p.PID] = true
	}
	return children, others
}

// helperCommands are the arguments with which Nomad starts itself to download an artifact or to write a template.
var helperCommands = []string{"artifact-isolation", "template-render"}

// checkHelper returns the limit that a child of the client has passed, or "".
func (w *watcher) checkHelper(ctx context.Context, child procfs.Proc) string {
	args, _ := child.CmdLine() // a process that has ended has none
	if len(args) < 2 || !slices.Contains(helperCommands, args[1]) {
		return ""
	}
	if memoryOf(child) > memoryMax {
		return fmt.Sprintf("it uses more than %d MiB of memory", memoryMax>>20)
	}
	alloc := w.allocationOf(child)
	if alloc == "" {
		return ""
	}
	space, err := diskuse.Statfs(w.allocDir)
	if err != nil {
		return ""
	}
	if space.Free < min(freeBytesMin, space.Total/20) {
		return "the disk is almost full"
	}
	// One allocation gets no more than remains free for the others.
	limit := min(w.diskMax, int64(space.Free))
	ctx, cancel := context.WithTimeout(ctx, helpersEvery)
	defer cancel()
	var used diskuse.Meter
	_ = used.Tree(ctx, alloc) // a part of the tree may be over the limit already
	if used.Bytes > limit {
		return fmt.Sprintf("%s holds more than %d MiB", alloc, limit>>20)
	}
	return ""
}

// allocationOf returns the directory of the allocation for which a helper downloads, or "". Nomad gives such a
// helper a directory for temporary files there.
func (w *watcher) allocationOf(helper procfs.Proc) string {
	environment, _ := helper.Environ() // a process that has ended has none
	for _, variable := range environment {
		tmp, found := strings.CutPrefix(variable, "TMPDIR=")
		if !found {
			continue
		}
		alloc, err := filepath.EvalSymlinks(filepath.Dir(filepath.Dir(tmp)))
		if err == nil && filepath.Dir(alloc) == w.allocDir {
			return alloc
		}
	}
	return ""
}
