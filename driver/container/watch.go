package container

import (
	"context"
	"log/slog"

	"github.com/joulecloud/joule/driver/hostapi"
)

// Running is a task that runs, as Watch looks at it.
type Running struct {
	Proc    Proc
	Request *hostapi.StartRequest
	Log     *slog.Logger
	Stop    func(reason string) // ends the task, without waiting for it
	Tell    func(text string)   // adds to its events

	cores string // as they were last set; the cores' watcher's own
	disk  diskHeld
}

func (t *Running) ended() bool {
	select {
	case <-t.Proc.Done():
		return true
	default:
		return false
	}
}

// Limits is what a host's tasks are kept to while they run.
type Limits struct {
	DiskMax  int64  // bytes: what a task may hold of the host's disk
	CacheDir string // where the roots of tasks with images are
}

// Watch keeps the tasks that running lists to their cores and their share of the
// disk, until ctx ends.
func (l Limits) Watch(ctx context.Context, running func() []*Running) {
	cores := make(chan struct{})
	go func() {
		defer close(cores)
		watchCores(ctx, running)
	}()
	l.watchDisk(ctx, running)
	<-cores
}
