// Package appcontrol is what the dashboard can do with the apps of `joule deploy`, and with runs. The program that runs
// a server supplies the implementation, so that buttons and commands write the same jobs.
package appcontrol

import (
	"context"
	"net/http"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// Apps reads and changes apps and runs. A change returns once Nomad has it. Errors have a Connect code.
type Apps interface {
	// Get returns nil if the job is no app.
	Get(ctx context.Context, t Target) (*App, error)
	Rollback(ctx context.Context, t Target, release int) error
	Scale(ctx context.Context, t Target, least, most int) error
	Stop(ctx context.Context, t Target) error

	// StopRun and RetryRun do what `joule stop` and `joule retry` do for one run, which was listed with its job.
	StopRun(ctx context.Context, t Target, run *joulev1.Run) error
	RetryRun(ctx context.Context, t Target, run *joulev1.Run) error
}

// Target is an app or run, and the clients that act for the visitor.
type Target struct {
	Name       string
	Customer   *joulev1.CustomerSummary
	Settlement joulev1connect.SettlementServiceClient
	Nomad      *http.Client
}

// App is an app's settings, without the values of its variables.
type App struct {
	Image, Schedule    string
	Running, Worker    bool
	Min, Max           int
	Variables, Secrets []string  // their names
	Releases           []Release // newest first
	RollbackTo         int       // the last release with another image or configuration; 0: none
}

// Release is a version of an app.
type Release struct {
	Number  int
	By      string    // "": not known
	At      time.Time // zero: not known
	Changed []string
}

type dashboardKey struct{}

// ForDashboard marks the calls of Nomad's API that Apps makes within the server. Only these may bear a web session.
func ForDashboard(ctx context.Context) context.Context {
	return context.WithValue(ctx, dashboardKey{}, true)
}

// IsForDashboard reports whether ForDashboard has marked a context.
func IsForDashboard(ctx context.Context) bool { return ctx.Value(dashboardKey{}) != nil }
