package batch

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/sleep"
)

// stdinGrace is how long a run waits for the report of the command's end after the
// connection for standard input breaks, since that end may be the cause.
const stdinGrace = 10 * time.Second

// transfer sends the files, starts the command, feeds it, and fetches its results. ctx ends with the task.
func (a *attempt) transfer(ctx context.Context) error {
	if err := a.start(ctx); err != nil {
		a.abortIfRunning(ctx, err)
		if a.spec.fetches() {
			return errors.New("no files were fetched: joule run couldn't reach the task before it ended")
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
	err := a.fetchResults(ctx)
	if err != nil {
		_ = a.request(ctx, strings.NewReader(""), io.Discard, batchinit.NotFetched) // hosts up to release 0.6 refuse it
	}
	_ = a.sendControl(ctx, batchinit.Release) // the task may end before it answers, and ends by itself otherwise
	return err
}

func (a *attempt) start(ctx context.Context) error {
	sendsInput := isLocal(a.spec.In)
	if a.spec.hasInputSnapshot() {
		sendsInput = a.hostWantsInput(ctx)
	}
	if !sendsInput && !a.spec.transfers() {
		return nil
	}
	if sendsInput {
		input := dir{name: "in", local: a.spec.In}
		if err := retry(ctx, func() error { return a.send(ctx, input) }); err != nil {
			return input.wrapError(err)
		}
	}
	if isLocal(a.spec.Checkpoint) {
		if err := a.sendCheckpoint(ctx); err != nil {
			return a.spec.checkpointDir().wrapError(err)
		}
	}
	a.mayHaveRun = true
	a.local.Alloc = a.alloc
	a.local.Store()
	if err := a.sendControl(ctx, batchinit.Start); err != nil {
		return fmt.Errorf("start the command through Nomad's exec: %w", err)
	}
	return nil
}

// hostWantsInput waits for the host's download of the input, and reports whether it has failed.
func (a *attempt) hostWantsInput(ctx context.Context) bool {
	for {
		files, _ := a.list(ctx, taskName+"/local") // the follower notices a host that is gone
		for _, f := range files {
			if f.Name == batchinit.InputLoadedFile || f.Name == batchinit.InputWantedFile {
				return f.Name == batchinit.InputWantedFile
			}
		}
		if !sleep.For(ctx, pollEvery) {
			return false
		}
	}
}

// abortIfRunning fails the run, unless the task's end explains the error.
func (a *attempt) abortIfRunning(ctx context.Context, err error) {
	if ctx.Err() == nil {
		a.abort(failure(exitcode.Incomplete, "%s was stopped: %w", a.name, err))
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
		sleep.For(ctx, stdinGrace)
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
	for last := time.Now(); sleep.For(ctx, pollEvery); {
		if a.hasCommandEnded(ctx) {
			return
		}
		if isLocal(a.spec.Checkpoint) && time.Since(last) >= a.spec.CheckpointEvery {
			a.saveWhileRunning(ctx)
			last = time.Now()
		}
	}
}

func (a *attempt) hasCommandEnded(ctx context.Context) bool {
	files, _ := a.list(ctx, taskName+"/local") // the follower notices a host that is gone
	return slices.ContainsFunc(files, func(f api.AllocFileInfo) bool { return f.Name == batchinit.EndedFile })
}

// fetchResults fetches the last checkpoint and the results. The copy of both directories comes first, since a stopped task has
// little time for both, unless the init postpones it.
func (a *attempt) fetchResults(ctx context.Context) error {
	_, isOutInCheckpoint := localdirs.Within(a.spec.Checkpoint, a.spec.Out) // it must then come last, to replace the previous run's results
	postponed, checkpointErr := a.saveLastCheckpoint(ctx, batchinit.SaveRequest{ResultsNext: isLocal(a.spec.Out) && !isOutInCheckpoint})
	var outErr error
	if isLocal(a.spec.Out) {
		outErr = fetchAtEnd(ctx, func() ([]string, error) { return a.fetchOut(ctx) })
	}
	if postponed {
		_, checkpointErr = a.saveLastCheckpoint(ctx, batchinit.SaveRequest{ResultsFetched: outErr == nil})
	}
	return errors.Join(checkpointErr, dir{name: "out", local: a.spec.Out}.wrapError(outErr))
}

// fetchAtEnd repeats a last copy, and says what it lacks.
func fetchAtEnd(ctx context.Context, fetch func() (refused []string, err error)) error {
	var refused []string
	err := retry(ctx, func() (err error) {
		refused, err = fetch()
		return err
	})
	switch {
	case err != nil && ctx.Err() != nil:
		return errors.New("the task ended before its files were fetched")
	case len(refused) > 0:
		return refusedLinks(refused)
	}
	return err
}

func refusedLinks(names []string) error {
	return fmt.Errorf("symlinks that could point outside it were skipped (%d, such as %.200q); everything else was copied", len(names), names[0])
}
