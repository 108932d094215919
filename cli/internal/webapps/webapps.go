// Package webapps carries out the dashboard's actions on apps and runs, with the code of the commands.
package webapps

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/internal/appcontrol"
	"github.com/joulecloud/joule/settlement/refusal"
)

const (
	callTimeout = 10 * time.Second
	tasksMax    = 256
)

// Apps implements appcontrol.Apps.
type Apps struct{}

// Get returns an app's settings and releases.
func (Apps) Get(ctx context.Context, t appcontrol.Target) (*appcontrol.App, error) {
	d, err := deployment(ctx, t)
	if code := connect.CodeOf(err); code == connect.CodeNotFound || code == connect.CodeFailedPrecondition {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	releases, err := d.Nomad.Releases(ctx, d.Old)
	if err != nil {
		return nil, withCode(err)
	}
	s := d.Old.Spec
	out := &appcontrol.App{Image: app.ShortImage(s.Image), Schedule: s.Schedule, Running: d.Old.Running, Worker: s.Worker, Min: s.Min, Max: s.Max,
		Variables: slices.Sorted(maps.Keys(s.Env)), Secrets: slices.Sorted(maps.Keys(s.Secrets))}
	for _, r := range slices.Backward(releases) {
		out.Releases = append(out.Releases, appcontrol.Release{Number: r.Number, By: r.By, At: r.At, Changed: r.Changed})
		if out.RollbackTo == 0 && !r.Spec.SameProgram(s) {
			out.RollbackTo = r.Number
		}
	}
	return out, nil
}

// Rollback deploys an earlier release.
func (Apps) Rollback(ctx context.Context, t appcontrol.Target, release int) error {
	return change(ctx, t, func(d *app.Deployment) error {
		_, _, err := d.Rollback(ctx, release)
		return err
	})
}

// Scale sets the least and the most tasks.
func (Apps) Scale(ctx context.Context, t appcontrol.Target, least, most int) error {
	return change(ctx, t, func(d *app.Deployment) error {
		s := *d.Old.Spec
		if s.Worker {
			least = most
		}
		if s.Schedule != "" {
			return failure(connect.CodeInvalidArgument, "a cron job has one task")
		}
		if least > most || most < 1 || most > tasksMax {
			return failure(connect.CodeInvalidArgument, "max: must be from %d to %d (got %d)", max(least, 1), tasksMax, most)
		}
		s.Min, s.Max = least, most
		_, err := d.Run(ctx, &s)
		return err
	})
}

// Stop stops an app.
func (Apps) Stop(ctx context.Context, t appcontrol.Target) error {
	return change(ctx, t, func(d *app.Deployment) error {
		_, err := d.Stop(ctx)
		return err
	})
}

// change runs do on an app that isn't stopped.
func change(ctx context.Context, t appcontrol.Target, do func(*app.Deployment) error) error {
	d, err := deployment(ctx, t)
	if err != nil {
		return err
	}
	if !d.Old.Running {
		return failure(connect.CodeFailedPrecondition, "%s is stopped: `joule deploy --name %[1]s` starts it", t.Name)
	}
	return withCode(do(d))
}

func deployment(ctx context.Context, t appcontrol.Target) (*app.Deployment, error) {
	if app.CheckName(t.Name) != nil {
		return nil, failure(connect.CodeNotFound, "there is no app %.50q", t.Name)
	}
	nomad, err := connectTo(t)
	if err != nil {
		return nil, err
	}
	old, err := nomad.Get(ctx, t.Name)
	if err != nil {
		return nil, withCode(err)
	}
	if old.Spec == nil {
		return nil, failure(connect.CodeNotFound, "there is no app %q", t.Name)
	}
	return &app.Deployment{Name: t.Name, Customer: t.Customer, Old: old, Nomad: nomad, Settlement: t.Settlement, Timeout: callTimeout, Detach: true,
		Explain: func(err error) error { return err }, Progress: io.Discard, Hint: func(string, ...any) {}}, nil
}

func connectTo(t appcontrol.Target) (*app.Client, error) {
	nomad, err := app.ConnectTo(&api.Config{Address: "http://localhost", HttpClient: t.Nomad}, t.Customer.GetNamespace(), callTimeout)
	return nomad, withCode(err)
}

func failure(code connect.Code, format string, args ...any) error {
	return connect.NewError(code, fmt.Errorf(format, args...))
}

var codes = map[int]connect.Code{
	refusal.ExitInvalid:      connect.CodeInvalidArgument,
	refusal.ExitNotFound:     connect.CodeNotFound,
	refusal.ExitConflict:     connect.CodeFailedPrecondition,
	refusal.ExitInsufficient: connect.CodeFailedPrecondition,
	refusal.ExitForbidden:    connect.CodePermissionDenied,
	refusal.ExitUnavailable:  connect.CodeUnavailable,
}

// withCode gives an error with an exit code its Connect code.
func withCode(err error) error {
	if e, ok := errors.AsType[*app.Error](err); ok && codes[e.Exit] != 0 {
		return connect.NewError(codes[e.Exit], e)
	}
	return err
}
