package container

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
)

// Disk limits are enforced by measuring. Quotas need a file system set up for them, which
// few hosts have, and wouldn't cover the directories that Nomad mounts into the task.
// Measuring is expensive, so it happens only when the disk's use has grown by a task's
// remaining allowance, or the last result is old.
const (
	diskEvery  = 2 * time.Second
	diskMaxAge = 5 * time.Minute
	// diskPauseFactor bounds the cost of measuring: the pause after a measurement is this many
	// times its duration. diskPause caps the pause, since the task could fill the disk
	// meanwhile.
	diskPauseFactor = 50
	diskPause       = time.Minute
	// A task that pays for its files is also measured whenever the disk's use has changed
	// by billedStep bytes, and after billedMaxAge at the latest.
	billedStep   = 1 << 20
	billedMaxAge = time.Minute
)

// diskUsage is the last measurement of a task's disk usage.
type diskUsage struct {
	busy  atomic.Bool // a measurement is running, and owns the other fields
	limit int64       // 0: the task wasn't looked at yet
	nomad string      // where its allocation's directories are
	at    time.Time
	next  time.Time // it isn't measured before
	bytes int64
	used  int64 // what was in use then on the file systems that it writes to

	// These two may be used while it is busy.
	billed   atomic.Bool           // see BilledDisk
	billable atomic.Pointer[int64] // the bytes that the task pays for; nil: unknown
}

// BilledDisk returns the bytes of disk that the task pays for, as last measured. From the
// first call on, Watch measures the task often enough for billing.
func (t *Running) BilledDisk() (bytes int64, known bool) {
	t.disk.billed.Store(true)
	if n := t.disk.billable.Load(); n != nil {
		return *n, true
	}
	return 0, false
}

// sharedPayers picks the one task that pays for each directory which a group's tasks share.
func sharedPayers(tasks []*Running) map[string]*Running {
	payers := map[string]*Running{}
	for _, t := range tasks {
		if other := payers[t.Request.AllocDir]; !t.ended() && (other == nil || t.Request.ID < other.Request.ID) {
			payers[t.Request.AllocDir] = t
		}
	}
	return payers
}

// watchDisk stops tasks that hold more of the disk than they may, until ctx ends.
func (l Limits) watchDisk(ctx context.Context, running func() []*Running) {
	var measuring sync.WaitGroup
	defer measuring.Wait()
	for machine.Sleep(ctx, diskEvery) {
		used := map[string]int64{} // by directory: most tasks have theirs side by side
		inUse := func(dir string) int64 {
			n, ok := used[dir]
			if !ok {
				n = inUse(dir)
				used[dir] = n
			}
			return n
		}
		tasks := running()
		payers := sharedPayers(tasks)
		for _, t := range tasks {
			now, due := l.due(t, inUse)
			if !due {
				continue
			}
			t.disk.busy.Store(true)
			measured := make(chan struct{})
			measuring.Go(func() {
				defer close(measured)
				defer t.disk.busy.Store(false)
				t.measureDisk(ctx, now, payers[t.Request.AllocDir] == t)
			})
			// Measure one task at a time, but don't let a task with very many files delay the others.
			select {
			case <-measured:
			case <-time.After(diskEvery):
			}
		}
	}
}

// diskLimit returns the bytes that a task may hold on a host with that maximum.
func diskLimit(hostMax int64, req *hostapi.StartRequest) int64 {
	if req.DiskLimit > 0 {
		return min(hostMax, req.DiskLimit<<20)
	}
	return hostMax
}

// due reports whether a task must be measured, for its limit or its bill, and how much is
// in use on the file systems that it writes to.
func (l Limits) due(t *Running, inUse func(dir string) int64) (used int64, due bool) {
	h := &t.disk
	if t.ended() || h.busy.Load() || time.Now().Before(h.next) {
		return 0, false
	}
	if h.limit == 0 {
		h.limit, h.nomad = diskLimit(l.DiskMax, t.Request), filepath.Dir(filepath.Dir(t.Request.AllocDir))
	}
	used = inUse(l.CacheDir) + inUse(h.nomad)
	if h.billed.Load() && (h.billable.Load() == nil || max(used-h.used, h.used-used) >= billedStep || time.Since(h.at) >= billedMaxAge) {
		return used, true
	}
	return used, h.at.IsZero() || used-h.used >= h.limit-h.bytes || time.Since(h.at) >= diskMaxAge
}

// measureDisk measures what the task holds, and stops it if that is too much.
func (t *Running) measureDisk(ctx context.Context, used int64, paysShared bool) {
	h, began := &t.disk, time.Now()
	n, err := t.Proc.Disk(ctx, ownDirs(t.Request)...)
	if ctx.Err() != nil {
		return
	}
	var shared diskuse.Meter
	if err == nil && (paysShared || h.billed.Load() && shared.Tree(ctx, t.Request.AllocDir) == nil) {
		h.billable.Store(new(max(n-shared.Bytes, 0)))
	} else {
		h.billable.Store(nil)
	}
	h.at, h.bytes, h.used = time.Now(), n, used
	h.next = h.at.Add(min(diskPauseFactor*h.at.Sub(began), diskPause))
	switch {
	case n > h.limit:
		t.discardKept()
		t.Stop(fmt.Sprintf("stopped: it held %s of the host's disk, its limit is %s (disk_limit, and disk_max of the supplier)", mib(n), mib(h.limit)))
	case errors.Is(err, diskuse.ErrTooDeep):
		t.Stop("stopped: its files can't be measured: " + diskuse.ErrTooDeep.Error())
	case err != nil:
		t.Log.Warn("what the task holds of the disk can't be measured", "error", err)
	}
}

// discardKept keeps the task's caches and working copies from filling the next task's disk too (rule R2).
func (t *Running) discardKept() {
	if p, isContainer := t.Proc.(*process); isContainer && p.runner.images() != nil {
		p.runner.images().DiscardKept(p.id)
	}
}

// inUse returns the used bytes of dir's file system, counted as diskuse does, or 0 if
// statfs fails.
func inUse(dir string) int64 {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0
	}
	return int64(s.Blocks-s.Bfree)*s.Bsize + int64(s.Files-s.Ffree)*diskuse.InodeBytes
}
