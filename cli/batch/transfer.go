package batch

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/batchinit"
)

// stdinGrace is how long a run waits for the report of the command's end after the
// connection for standard input breaks, since that end may be the cause.
const stdinGrace = 10 * time.Second

// transfer sends the files, starts the command, feeds it, and fetches its results. ctx ends with the task.
func (a *attempt) transfer(ctx context.Context) error {
	if err := a.start(ctx); err != nil {
		a.abortIfRunning(ctx, err)
		if a.spec.fetches() {
			return errors.New("no files were fetched: the command wasn't started")
		}
		return nil // a short command may end before Start is answered
	}
	command, commandEnded := context.WithCancel(ctx)
	defer commandEnded()
	if a.spec.Stdin {
		go a.copyStdin(command)
	}
	if !a.spec.fetches() {
		<-ctx.Done()
		return nil
	}
	a.awaitCommand(ctx)
	commandEnded()
	var errs []error
	for _, d := range a.spec.dirs() {
		if d.fetched {
			errs = append(errs, d.wrapError(a.fetchResults(ctx, d)))
		}
	}
	_ = a.sendControl(ctx, batchinit.Release) // the task may end before it answers, and ends by itself otherwise
	return errors.Join(errs...)
}

func (a *attempt) start(ctx context.Context) error {
	for _, d := range a.spec.dirs() {
		if d.sent {
			if err := retry(ctx, func() error { return a.send(ctx, d) }); err != nil {
				return d.wrapError(err)
			}
		}
	}
	if err := a.sendControl(ctx, batchinit.Start); err != nil {
		return fmt.Errorf("start the command through Nomad's exec: %w", err)
	}
	return nil
}

// abortIfRunning fails the run, unless the task's end explains the error.
func (a *attempt) abortIfRunning(ctx context.Context, err error) {
	if ctx.Err() == nil {
		a.abort(failure(exitIncomplete, "%s was stopped: %w", a.name, err))
	}
}

// copyStdin copies standard input to the command, which sees EOF only if all of it arrived.
func (a *attempt) copyStdin(ctx context.Context) {
	r, w := io.Pipe()
	defer func() { _ = r.Close() }()
	go func() {
		zipped, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // fails only for an unknown level
		_, err := io.Copy(flushingWriter{zipped}, a.stdin)
		if err == nil {
			err = zipped.Close()
		}
		w.CloseWithError(err)
	}()
	if err := a.request(ctx, r, io.Discard, batchinit.Stdin); err != nil {
		pause(ctx, stdinGrace)
		a.abortIfRunning(ctx, fmt.Errorf("standard input: %w", err))
	}
}

// flushingWriter flushes each write, since the sender may be waiting for the command's
// answer.
type flushingWriter struct{ to *gzip.Writer }

func (f flushingWriter) Write(p []byte) (int, error) {
	n, err := f.to.Write(p)
	return n, errors.Join(err, f.to.Flush())
}

// awaitCommand returns when the command has ended, and saves its checkpoints until then.
func (a *attempt) awaitCommand(ctx context.Context) {
	var saved string // fingerprint
	for last := time.Now(); pause(ctx, pollEvery); {
		files, _ := a.list(ctx, taskName+"/local") // the follower notices a host that is gone
		if slices.ContainsFunc(files, func(f api.AllocFileInfo) bool { return f.Name == batchinit.EndedFile }) {
			return
		}
		if isLocal(a.spec.Checkpoint) && time.Since(last) >= a.spec.CheckpointEvery {
			saved = a.saveCheckpoint(ctx, saved)
			last = time.Now()
		}
	}
}

// saveCheckpoint fetches the checkpoint if it has changed, and returns the fingerprint of
// the last one fetched.
func (a *attempt) saveCheckpoint(ctx context.Context, saved string) string {
	d := a.spec.checkpointDir()
	now, err := a.requestText(ctx, batchinit.Fingerprint, d.remote())
	if err == nil && now != saved {
		_, err = a.fetch(ctx, d)
	}
	if err == nil {
		return now
	}
	if ctx.Err() == nil {
		a.printStatus("%s: no new checkpoint was saved: %v", a.name, err)
	}
	return saved
}

func (a *attempt) fetchResults(ctx context.Context, d dir) error {
	var refused []string
	err := retry(ctx, func() (err error) {
		refused, err = a.fetch(ctx, d)
		return err
	})
	switch {
	case err != nil && ctx.Err() != nil:
		return errors.New("the task ended before its files were fetched")
	case len(refused) > 0:
		return fmt.Errorf("symlinks that could point outside it were skipped (%d, such as %.200q); everything else was copied", len(refused), refused[0])
	}
	return err
}
