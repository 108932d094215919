package hostd

import (
	"context"
	"log/slog"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
)

// newRunner returns the runner that the configuration names. It never falls back to another.
func newRunner(cfg *Config, tasks container.Config) runner {
	if cfg.PlainProcesses {
		return container.PlainRunner{Shim: cfg.Shim}
	}
	return container.New(tasks)
}

// A runner runs tasks in processes that outlive hostd.
type runner interface {
	// Open makes the runner ready, with the data directory locked.
	Open(log *slog.Logger) error
	// Sweep removes what is left of tasks that has doesn't know.
	Sweep(has func(containerID string) bool) error
	Close() error
	// Check reports every fault of the request, each with its field and value.
	Check(req *hostapi.StartRequest, containerID string) error
	// Launch gets the task's image, if it has one, and starts its shim in dir. The
	// task's command awaits a permit. What is worth it for a paid task only is done
	// once paid is closed. note is told what a customer wants to know.
	Launch(ctx context.Context, dir, containerID string, req *hostapi.StartRequest, paid <-chan struct{}, note func(string)) (container.Proc, error)
	// Attach finds the shim of dir again; shim.ErrNotLaunched if there was none. req is
	// what it was launched for; nil: unknown.
	Attach(dir string, req *hostapi.StartRequest) (container.Proc, error)
	// Leave is told of a task's end before anybody else.
	Leave(containerID string)
	// Discard removes what a launch left that got no further than its bundle.
	Discard(dir string) error
	// WatchNetworks keeps the networks of tasks working, until ctx ends.
	WatchNetworks(ctx context.Context, running func() []*container.Running)
	// Info says what works here and what doesn't.
	Info(ctx context.Context) container.Info
}
