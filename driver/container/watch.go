package container

import (
	"context"
	"log/slog"

	"github.com/joulecloud/joule/driver/hostapi"
)

// Running is a running task that Watch monitors.
type Running struct {
	Proc    Proc
	Request *hostapi.StartRequest
	Log     *slog.Logger
	Stop    func(reason string) // ends the task, without waiting for it
	Notify  func(text string)   // adds to its events

	cores string // as last set; only watchCores uses it
	disk  diskUsage
}

func (t *Running) ended() bool {
	select {
	case <-t.Proc.Done():
		return true
	default:
		return false
	}
}

// Limits configures the limits that Watch enforces.
type Limits struct {
	DiskMax  int64  // bytes: what a task may hold of the host's disk
	CacheDir string // where the roots of tasks with images are
	Cores    []int  // that tasks may run on; nil: all
}

// Watch enforces the cores and disk limits of the tasks returned by running, until ctx
// ends.
func (l Limits) Watch(ctx context.Context, running func() []*Running) {
	cores := make(chan struct{})
	go func() {
		defer close(cores)
		watchCores(ctx, l.Cores, running)
	}()
	l.watchDisk(ctx, running)
	<-cores
}
