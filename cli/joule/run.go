package main

import (
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/internal/events"
)

// runJob runs a command as a Nomad job.
func runJob(ctx context.Context, o command.JobOptions) (name string, exit int, err error) {
	var out io.Writer = os.Stdout
	if o.Events != nil {
		out = o.Events
	}
	r, err := batch.NewAt(o.Nomad, os.Stdin, out, os.Stderr)
	if err != nil {
		return "", 0, command.Invalid(err)
	}
	defer r.Close()
	r.Events = o.Events
	s := batch.Spec(o.JobSpec)
	if o.Detach {
		name, err = r.Submit(ctx, &s)
		return name, 0, err
	}
	exit, err = r.Run(untilSignal(ctx), &s)
	if failed, ok := errors.AsType[*batch.Error](err); ok {
		err = command.WithExitCode(failed.Exit, err)
	}
	return "", exit, err
}

// untilSignal replaces main's context by one whose cause names the signal. It also catches the
// signals that would end the process and leave the job running.
func untilSignal(parent context.Context) context.Context {
	signal.Ignore(syscall.SIGPIPE) // a write to a closed pipe returns an error instead
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT)
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signal.Notify(signals, syscall.SIGHUP)
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	if parent.Err() != nil {
		cancel(batch.Interrupted(syscall.SIGINT))
	}
	context.AfterFunc(parent, func() {
		if errors.Is(context.Cause(parent), events.ErrNoReader) {
			cancel(batch.Interrupted(syscall.SIGPIPE))
		}
	})
	go func() {
		cancel(batch.Interrupted((<-signals).(syscall.Signal)))
		// A later signal ends the process at once. One that follows closely doesn't: timeout(1)
		// and closing terminals send two, and the job must be stopped first.
		time.AfterFunc(2*time.Second, func() { signal.Reset(os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT) })
	}()
	return ctx
}
