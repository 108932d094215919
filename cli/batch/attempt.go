package batch

import (
	"context"
	"errors"
	"sync"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/exitcode"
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
	mayHaveRun        bool           // the task has got all the files that its command waits for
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
	a.collectFiles()
	if err := errors.Join(a.logsErr, a.filesErr); err != nil {
		return &Error{exitcode.Incomplete, err}
	}
	return nil
}

// handOver collects the files of a replaced attempt, from which the next one resumes.
func (a *attempt) handOver() error {
	a.collectFiles()
	a.hasFiles = a.filesErr == nil
	if errors.Is(a.filesErr, ErrOutNotSaved) {
		return failure(exitcode.Incomplete, "%s was stopped, because its checkpoint didn't arrive at a move", a.name)
	}
	return nil
}

func (a *attempt) collectFiles() {
	defer a.cancel()
	if isLost := a.running.Err() == nil; isLost {
		a.cancel()
	}
	a.workers.Wait()
	switch {
	case !a.mayHaveRun && a.hasFiles:
		a.filesErr = nil
	case a.mayHaveRun && a.filesErr != nil:
		a.fetchRescued()
	}
}

// fetchRescued takes the files that didn't arrive from the region's bucket, where the host has put them before its task ended.
// If that fails too, the first error stands, and the task's log names the volume.
func (a *attempt) fetchRescued() {
	if a.spec.FetchRescued == nil {
		return
	}
	err := a.spec.FetchRescued(a.name, a.alloc)
	if err == nil || errors.Is(err, ErrOutNotSaved) {
		a.filesErr = err
	}
}
