package nomadplugin

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// ErrTaskNotFound is for tasks that the driver doesn't know.
var ErrTaskNotFound = errors.New("task not found")

// Base is what every kind of plugin answers.
type Base interface {
	PluginInfo() *nomadpb.PluginInfoResponse
	// ConfigSchema describes the plugin block in the agent's configuration.
	ConfigSchema() *nomadpb.Spec
	// SetConfig is called without an agent's configuration first, to validate.
	SetConfig(*nomadpb.SetConfigRequest) error
}

// Driver is a task driver. Its methods are called by several goroutines at once.
type Driver interface {
	Base
	// TaskConfigSchema describes a task's config block.
	TaskConfigSchema() *nomadpb.Spec
	Capabilities() *nomadpb.DriverCapabilities

	// Fingerprint sends what the node offers, at once and whenever it changes.
	Fingerprint(context.Context) (<-chan *nomadpb.FingerprintResponse, error)
	// TaskEvents streams events for the tasks' customers.
	TaskEvents(context.Context) (<-chan *nomadpb.DriverTaskEvent, error)

	// StartTask starts a task. A StartError tells the agent whether to retry.
	StartTask(*nomadpb.TaskConfig) (*nomadpb.TaskHandle, error)
	// RecoverTask adopts a task that an earlier plugin process started.
	RecoverTask(*nomadpb.TaskHandle) error
	// WaitTask sends the task's end once. Nothing is sent where ctx ends first.
	WaitTask(ctx context.Context, id string) (<-chan *ExitResult, error)
	StopTask(id string, timeout time.Duration, signal string) error
	DestroyTask(id string, force bool) error
	InspectTask(id string) (*TaskStatus, error)
	TaskStats(ctx context.Context, id string, interval time.Duration) (<-chan *nomadpb.TaskStats, error)
	SignalTask(id, signal string) error

	ExecTask(id string, command []string, timeout time.Duration) (*nomadpb.ExecTaskResponse, error)
	ExecTaskStreaming(ctx context.Context, id string, command []string, tty bool, stream ExecStream) error
}

// ExecStream carries the input and output of a command that a user runs in a task.
type ExecStream interface {
	Recv() (*nomadpb.ExecTaskStreamingRequest, error)
	Send(*nomadpb.ExecTaskStreamingResponse) error
}

// ExitResult is how a task ended. Err is for people to read.
type ExitResult struct {
	ExitCode, Signal int
	OOMKilled        bool
	Err              error
}

// TaskStatus is what a driver knows of a task; Exit is nil while it runs.
type TaskStatus struct {
	ID, Name               string
	State                  nomadpb.TaskState
	StartedAt, CompletedAt time.Time
	Exit                   *ExitResult
	Attributes             map[string]string
}

// StartError is why a task didn't start. If it is recoverable, the agent retries as the
// job's restart policy says; otherwise the allocation fails.
type StartError struct {
	Err         error
	Recoverable bool
}

func (e *StartError) Error() string { return e.Err.Error() }
func (e *StartError) Unwrap() error { return e.Err }

// TaskDirs are a task's directories on the node.
type TaskDirs struct{ Task, Alloc, Logs, Local, Secrets string }

// DirsOf says where the agent has made a task's directories.
func DirsOf(cfg *nomadpb.TaskConfig) TaskDirs {
	alloc, task := filepath.Join(cfg.AllocDir, "alloc"), filepath.Join(cfg.AllocDir, cfg.Name)
	return TaskDirs{Task: task, Alloc: alloc, Logs: filepath.Join(alloc, "logs"), Local: filepath.Join(task, "local"), Secrets: filepath.Join(task, "secrets")}
}
