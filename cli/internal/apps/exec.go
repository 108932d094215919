package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/hashicorp/nomad/api"
	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/remote"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func execCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "exec", Usage: "open a shell, or run a command, in a run or a serving task of an app", Args: []string{"APP", "[COMMAND…]"},
		Description: "Exits with the command's exit code. Example: joule exec shop ls -l /app", Flags: []cli.Flag{frame.CustomerFlag()}, Run: execInApp})
}

func execInApp(in *frame.Invocation) error {
	return withTask(in, func(nomad *app.Client, s app.Session) error {
		s.Command = in.Args[1:]
		if len(s.Command) == 0 {
			s.Command = []string{"sh", "-c", "if command -v bash >/dev/null; then exec bash; fi; exec sh"}
		}
		return attach(in, nomad, s)
	})
}

// withTask runs do on the running task of the run or app that the first argument names.
func withTask(in *frame.Invocation, do func(*app.Client, app.Session) error) error {
	if runs := findRuns(in); len(runs) > 0 {
		return withRunsTask(in, runs, do)
	}
	return withRunningApp(in, func(d *app.Deployment) error {
		alloc, err := servingAllocation(in, d)
		if err != nil {
			return err
		}
		if alloc == "" {
			return frame.Failf(frame.ExitUnavailable, "`joule apps "+d.Name+"` says why", "no task of %s is serving", d.Name)
		}
		return do(d.Nomad, app.Session{Allocation: alloc, Task: "app"})
	})
}

// servingAllocation returns an allocation whose task runs and isn't frozen, or "".
func servingAllocation(in *frame.Invocation, d *app.Deployment) (string, error) {
	if d.Old.Spec.Serves() {
		members, err := poolMembers(in, d.Customer.Name, d.Name)
		for _, m := range members {
			if m.State == "active" {
				return m.Allocation, nil
			}
		}
		return "", err
	}
	return d.Nomad.RunningAllocation(in.CLI.Context, d.Name)
}

// poolMembers returns the members of a job's pool; none if it has no open lease.
func poolMembers(in *frame.Invocation, customer, job string) ([]*joulev1.PoolMember, error) {
	resp, err := frame.Call(in, frame.Client.GetPool, &joulev1.GetPoolRequest{Customer: customer, Job: job})
	if frame.ExitCode(err) == frame.ExitNotFound {
		return nil, nil
	}
	return resp.GetMembers(), err
}

// attach connects a command in a task to this process's streams, with a terminal if these are one.
func attach(in *frame.Invocation, nomad *app.Client, s app.Session) error {
	return attachTo(in, nomad.Exec, s)
}

func attachTo(in *frame.Invocation, exec remote.Task, s app.Session) error {
	s.In, s.Out, s.Err = in.Deps.In, in.Deps.Out, cmp.Or(s.Err, in.Deps.Err)
	if s.In == nil {
		s.In = io.MultiReader()
	}
	if file, ok := s.In.(*os.File); ok && term.IsTerminal(int(file.Fd())) && frame.IsTerminal(s.Out) {
		state, err := term.MakeRaw(int(file.Fd()))
		if err != nil {
			return err
		}
		defer func() { _ = term.Restore(int(file.Fd()), state) }()
		sizes := make(chan api.TerminalSize, 1)
		if width, height, err := term.GetSize(int(os.Stdout.Fd())); err == nil {
			sizes <- api.TerminalSize{Width: width, Height: height}
		}
		s.Sizes = sizes
	}
	ctx, stop := untilHangUp(in.CLI.Context)
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.Out = watchedOutput{s.Out, cancel}
	exit, err := exec(ctx, s)
	if errors.Is(context.Cause(ctx), syscall.EPIPE) {
		return &frame.CommandEnded{Exit: 128 + int(syscall.SIGPIPE)}
	}
	if errors.Is(context.Cause(ctx), errOutput) {
		return context.Cause(ctx)
	}
	if err == nil && exit != 0 {
		return &frame.CommandEnded{Exit: exit}
	}
	return err
}

// untilHangUp catches the signals that would end this process and leave a command running in the task. A write to a
// closed pipe then returns an error.
func untilHangUp(ctx context.Context) (context.Context, context.CancelFunc) {
	signal.Ignore(syscall.SIGPIPE)
	if signal.Ignored(syscall.SIGHUP) { // as under nohup
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

var errOutput = errors.New("write the command's output")

// watchedOutput reports a write that fails, which Nomad's client ignores.
type watchedOutput struct {
	io.Writer
	failed func(error)
}

func (o watchedOutput) Write(p []byte) (int, error) {
	n, err := o.Writer.Write(p)
	if err != nil {
		o.failed(fmt.Errorf("%w: %w", errOutput, err))
	}
	return n, err
}

// dialNomad returns the command's customer, and a client of its namespace.
func dialNomad(in *frame.Invocation) (*joulev1.CustomerSummary, *app.Client, error) {
	payer, err := in.Customer()
	if err != nil {
		return nil, nil, err
	}
	cfg, err := in.NomadConfig()
	if err != nil {
		return nil, nil, err
	}
	nomad, err := app.ConnectTo(cfg, payer.Namespace, in.Timeout)
	return payer, nomad, err
}

// withNomad runs do with the customer's name and its part of Nomad's API.
func withNomad(in *frame.Invocation, do func(customer string, nomad *app.Client) error) error {
	payer, nomad, err := dialNomad(in)
	if err != nil {
		return err
	}
	defer nomad.Close()
	return do(payer.Name, nomad)
}

// hintUsers names the running jobs that need a job which has just been stopped.
func hintUsers(in *frame.Invocation, nomad *app.Client, job string) {
	if users, _ := nomad.UsersOfJob(in.CLI.Context, job); len(users) > 0 {
		in.Hint("%s is still needed by %s", job, strings.Join(users, ", "))
	}
}
