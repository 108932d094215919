// Package agenttest plays Nomad's agent in tests of a task driver: it starts or reattaches
// to the plugin, and makes the agent's calls.
package agenttest

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	goplugin "github.com/hashicorp/go-plugin"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// Client is an agent's connection to a driver. Its methods mirror the driver's, and call
// them over gRPC.
type Client struct {
	process *goplugin.Client // nil: the driver is in this process
	base    nomadpb.BasePluginClient
	driver  nomadpb.DriverClient
}

// Logger writes to stderr in verbose tests alone.
func Logger() hclog.Logger {
	if !testing.Verbose() {
		return hclog.NewNullLogger()
	}
	return hclog.New(&hclog.LoggerOptions{Level: hclog.Debug, Output: os.Stderr})
}

// Serve connects to a driver in this process.
func Serve(t *testing.T, d nomadplugin.Driver) *Client {
	t.Helper()
	conn, _ := goplugin.TestPluginGRPCConn(t, true, map[string]goplugin.Plugin{nomadplugin.Kind: nomadplugin.Plugin(d)})
	t.Cleanup(func() { _ = conn.Close() })
	return dispense(t, conn)
}

// Start starts a plugin as an agent does.
func Start(t *testing.T, cmd *exec.Cmd) *Client {
	t.Helper()
	return connect(t, &goplugin.ClientConfig{Cmd: cmd})
}

// Reattach finds a plugin that an earlier agent has left.
func Reattach(t *testing.T, to *goplugin.ReattachConfig) *Client {
	t.Helper()
	return connect(t, &goplugin.ClientConfig{Reattach: to})
}

func connect(t *testing.T, cfg *goplugin.ClientConfig) *Client {
	t.Helper()
	cfg.HandshakeConfig, cfg.Logger, cfg.AllowedProtocols = nomadplugin.Handshake, Logger(), []goplugin.Protocol{goplugin.ProtocolGRPC}
	cfg.Plugins = map[string]goplugin.Plugin{nomadplugin.Kind: nomadplugin.Plugin(nil)}
	process := goplugin.NewClient(cfg)
	t.Cleanup(process.Kill)
	conn, err := process.Client()
	if err != nil {
		t.Fatal(err)
	}
	c := dispense(t, conn)
	c.process = process
	return c
}

func dispense(t *testing.T, conn goplugin.ClientProtocol) *Client {
	t.Helper()
	raw, err := conn.Dispense(nomadplugin.Kind)
	if err != nil {
		t.Fatal(err)
	}
	wire := raw.(*grpc.ClientConn)
	return &Client{base: nomadpb.NewBasePluginClient(wire), driver: nomadpb.NewDriverClient(wire)}
}

// Kill ends the plugin's process, as an agent does at shutdown.
func (c *Client) Kill() { c.process.Kill() }

// Pid returns the plugin's process id.
func (c *Client) Pid() int { return c.process.ReattachConfig().Pid }

func (c *Client) PluginInfo() (*nomadpb.PluginInfoResponse, error) {
	return c.base.PluginInfo(context.Background(), &nomadpb.PluginInfoRequest{})
}

func (c *Client) ConfigSchema() (*nomadpb.Spec, error) {
	r, err := c.base.ConfigSchema(context.Background(), &nomadpb.ConfigSchemaRequest{})
	return r.GetSpec(), err
}

func (c *Client) SetConfig(req *nomadpb.SetConfigRequest) error {
	_, err := c.base.SetConfig(context.Background(), req)
	return err
}

func (c *Client) Capabilities() (*nomadpb.DriverCapabilities, error) {
	r, err := c.driver.Capabilities(context.Background(), &nomadpb.CapabilitiesRequest{})
	return r.GetCapabilities(), err
}

func (c *Client) Fingerprint(ctx context.Context) (<-chan *nomadpb.FingerprintResponse, error) {
	stream, err := c.driver.Fingerprint(ctx, &nomadpb.FingerprintRequest{})
	return streamToChannel(ctx, stream, err)
}

func (c *Client) TaskEvents(ctx context.Context) (<-chan *nomadpb.DriverTaskEvent, error) {
	stream, err := c.driver.TaskEvents(ctx, &nomadpb.TaskEventsRequest{})
	return streamToChannel(ctx, stream, err)
}

func (c *Client) TaskStats(ctx context.Context, id string, interval time.Duration) (<-chan *nomadpb.TaskStatsResponse, error) {
	stream, err := c.driver.TaskStats(ctx, &nomadpb.TaskStatsRequest{TaskId: id, CollectionInterval: durationpb.New(interval)})
	return streamToChannel(ctx, stream, err)
}

// streamToChannel forwards a stream's messages to a channel until the stream or ctx ends.
func streamToChannel[T any](ctx context.Context, stream grpc.ServerStreamingClient[T], err error) (<-chan *T, error) {
	if err != nil {
		return nil, err
	}
	ch := make(chan *T)
	go func() {
		defer close(ch)
		for {
			v, err := stream.Recv()
			if err != nil {
				return
			}
			select {
			case ch <- v:
			case <-ctx.Done():
				return
			}
		}
	}()
	return ch, nil
}

func (c *Client) StartTask(cfg *nomadpb.TaskConfig) (*nomadpb.TaskHandle, error) {
	r, err := c.driver.StartTask(context.Background(), &nomadpb.StartTaskRequest{Task: cfg})
	return r.GetHandle(), err
}

// IsRecoverable reports whether an agent would retry a start that failed with err.
func IsRecoverable(err error) bool {
	for _, detail := range status.Convert(err).Details() {
		if r, ok := detail.(*nomadpb.RecoverableError); ok {
			return r.Recoverable
		}
	}
	return false
}

func (c *Client) RecoverTask(h *nomadpb.TaskHandle) error {
	_, err := c.driver.RecoverTask(context.Background(), &nomadpb.RecoverTaskRequest{TaskId: h.GetConfig().GetId(), Handle: h})
	return err
}

// WaitTask waits for a task's exit. Like the agent, it reports a failed call in the
// result's Err.
func (c *Client) WaitTask(ctx context.Context, id string) (<-chan *nomadplugin.ExitResult, error) {
	ch := make(chan *nomadplugin.ExitResult, 1)
	go func() {
		r, err := c.driver.WaitTask(ctx, &nomadpb.WaitTaskRequest{TaskId: id})
		out := exitResult(r.GetResult())
		out.Err = err
		if r.GetErr() != "" {
			out.Err = errors.New(r.Err)
		}
		ch <- out
	}()
	return ch, nil
}

func (c *Client) StopTask(id string, timeout time.Duration, signal string) error {
	_, err := c.driver.StopTask(context.Background(), &nomadpb.StopTaskRequest{TaskId: id, Timeout: durationpb.New(timeout), Signal: signal})
	return err
}

func (c *Client) DestroyTask(id string, force bool) error {
	_, err := c.driver.DestroyTask(context.Background(), &nomadpb.DestroyTaskRequest{TaskId: id, Force: force})
	return err
}

func (c *Client) InspectTask(id string) (*nomadplugin.TaskStatus, error) {
	r, err := c.driver.InspectTask(context.Background(), &nomadpb.InspectTaskRequest{TaskId: id})
	if err != nil {
		return nil, err
	}
	st := r.Task
	return &nomadplugin.TaskStatus{ID: st.Id, Name: st.Name, State: st.State, Exit: exitResult(st.Result),
		StartedAt: st.StartedAt.AsTime(), CompletedAt: st.CompletedAt.AsTime(), Attributes: r.Driver.Attributes}, nil
}

func exitResult(r *nomadpb.ExitResult) *nomadplugin.ExitResult {
	return &nomadplugin.ExitResult{ExitCode: int(r.GetExitCode()), Signal: int(r.GetSignal()), OOMKilled: r.GetOomKilled()}
}

func (c *Client) SignalTask(id, signal string) error {
	_, err := c.driver.SignalTask(context.Background(), &nomadpb.SignalTaskRequest{TaskId: id, Signal: signal})
	return err
}

func (c *Client) ExecTask(id string, command []string, timeout time.Duration) (*nomadpb.ExecTaskResponse, error) {
	return c.driver.ExecTask(context.Background(), &nomadpb.ExecTaskRequest{TaskId: id, Command: command, Timeout: durationpb.New(timeout)})
}
