package batch

import (
	"context"
	"errors"
	"sync"

	"github.com/joulecloud/joule/driver/batchinit"
)

// attempt moves the input, output and files of one allocation. A run has another attempt when
// its host is lost.
type attempt struct {
	*follower
	alloc     string
	running   context.Context // ends with the task
	taskEnded context.CancelFunc
	cancel    context.CancelFunc
	workers   sync.WaitGroup

	// The workers set these.
	saved             batchinit.Copy // what the local checkpoint has of this task
	wroteStdout       bool
	logsErr, filesErr error
}

func (f *follower) startAttempt(ctx context.Context, alloc string) *attempt {
	a := &attempt{follower: f, alloc: alloc}
	ctx, a.cancel = context.WithCancel(ctx)
	a.running, a.taskEnded = context.WithCancel(ctx)
	a.workers.Go(func() { a.logsErr = a.copyLogs(ctx) })
	if f.spec.transfers() || f.spec.hasInputSnapshot() {
		a.workers.Go(func() { a.filesErr = a.transfer(a.running) })
	}
	return a
}

// finish waits for the rest of an ended task's output and files, and returns an error if
// any are missing. If the task is not known to have ended, its host is gone and finish
// doesn't wait.
func (a *attempt) finish() error {
	isLost := a.awaitWorkers()
	if a.filesErr != nil && !isLost {
		a.fetchRescued()
	}
	if err := errors.Join(a.logsErr, a.filesErr); err != nil {
		return &Error{exitIncomplete, err}
	}
	return nil
}

func (a *attempt) awaitWorkers() (isLost bool) {
	defer a.cancel()
	isLost = a.running.Err() == nil
	if isLost {
		a.cancel()
	}
	a.workers.Wait()
	return isLost
}

// fetchRescued takes the files that didn't arrive from the region's bucket, where the host has put them before its task ended.
// If that fails too, the first error stands, and the task's log names the volume.
func (a *attempt) fetchRescued() {
	if a.spec.FetchRescued != nil && a.spec.FetchRescued(a.name, a.alloc, a.checkpoint) == nil {
		a.filesErr = nil
	}
}
