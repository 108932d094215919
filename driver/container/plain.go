package container

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/shim"
)

// noContainers explains the refusals of a PlainRunner.
const noContainers = `this host runs tasks as plain processes (runner = "process")`

// defaultPath is the PATH of a task that sets none.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// PlainRunner runs tasks as processes of hostd's own user, without isolation or limits. It is
// for `joule demo` and `joule dev` on machines that can't run containers.
type PlainRunner struct {
	Shim string // see Config.Shim
}

// Open does nothing: plain processes need no preparation.
func (PlainRunner) Open(*slog.Logger) error { return nil }

// Sweep does nothing: a plain process leaves nothing outside its task's directory.
func (PlainRunner) Sweep(func(string) bool) error { return nil }

// Close does nothing.
func (PlainRunner) Close() error { return nil }

// Leave does nothing: plain processes share the host's network.
func (PlainRunner) Leave(string) {}

// Discard does nothing, like Sweep.
func (PlainRunner) Discard(string) error { return nil }

// WatchNetworks does nothing, like Leave.
func (PlainRunner) WatchNetworks(context.Context, func() []*Running) {}

// Info says that tasks have no isolation, no images and no kernel time stamps.
func (r PlainRunner) Info(context.Context) Info {
	info := Info{
		Cgroup:    "none",
		Metering:  hostapi.MeteringClock,
		Images:    "tasks with images can't run: " + noContainers,
		Isolation: hostapi.Isolation{None: true, Fault: noContainers},
	}
	if _, err := findShim(r.Shim); err != nil {
		info.Problems = []string{err.Error()}
	}
	return info
}

// Check refuses every key that only a container can honour.
func (PlainRunner) Check(req *hostapi.StartRequest, _ string) error {
	var pool hostapi.Pool
	if req.Pool != nil {
		pool = *req.Pool
	}
	asked := map[string]bool{
		"image":           req.Image != "",
		"runtime":         req.Runtime != "",
		"user":            req.User != "",
		"network":         req.NetworkPath != "" || req.NetworkNone,
		"service":         req.Service != nil,
		"reach":           len(req.Reach) > 0,
		"devices":         len(req.Devices) > 0,
		"volumes":         len(req.Volumes)+len(req.Mounts)+len(req.Tmpfs)+len(req.Models) > 0,
		"cap_add":         len(req.CapAdd) > 0,
		"sysctl":          len(req.Sysctls) > 0,
		"readonly_rootfs": req.ReadOnlyRoot,
		"tty":             req.Terminal,
		"pool.on_promote": len(pool.OnPromote) > 0,
		"pool.report_dir": pool.ReportDir != "",
	}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(asked)) {
		if asked[key] {
			errs = append(errs, fmt.Errorf("%s: needs a container, and %s", key, noContainers))
		}
	}
	if req.Image == "" && req.Command == "" {
		errs = append(errs, errors.New("command: must not be empty"))
	}
	return errors.Join(errs...)
}

// Launch starts the task's shim in dir. The task's command awaits a permit.
func (r PlainRunner) Launch(ctx context.Context, dir, containerID string, req *hostapi.StartRequest, _ <-chan struct{}, _ func(string)) (Proc, error) {
	shimPath, err := findShim(r.Shim)
	if err != nil {
		return nil, err
	}
	command, err := plainCommand(req)
	if err != nil {
		return nil, err
	}
	p, err := shim.Launch(ctx, shimPath, dir, &shim.Spec{
		ContainerID: containerID,
		Plain:       command,
		StdoutPath:  req.StdoutPath,
		StderrPath:  req.StderrPath,
		Stdin:       req.Stdin,
		LogRoot:     filepath.Dir(req.AllocDir),
		AwaitPermit: true,
		Fenced:      req.Pool.Strict(),
	})
	if err != nil {
		return nil, err
	}
	return plainProcess{p}, nil
}

// Attach finds the shim of dir again.
func (PlainRunner) Attach(dir string, _ *hostapi.StartRequest) (Proc, error) {
	p, err := shim.Attach(dir)
	if err != nil {
		return nil, err
	}
	return plainProcess{p}, nil
}

// plainCommand returns the task's command with the host's paths in place of a container's.
func plainCommand(req *hostapi.StartRequest) (*shim.Command, error) {
	c := &shim.Command{Dir: req.LocalDir, Args: []string{hostPath(req, req.Command)}}
	if req.WorkDir != "" {
		c.Dir = hostPath(req, req.WorkDir)
	}
	for _, arg := range req.Args {
		c.Args = append(c.Args, hostPath(req, arg))
	}
	env := map[string]string{"PATH": defaultPath}
	maps.Copy(env, req.Env)
	for _, name := range slices.Sorted(maps.Keys(env)) {
		c.Env = append(c.Env, name+"="+hostPath(req, env[name]))
	}
	if strings.Contains(c.Args[0], "/") {
		c.Path = c.Args[0]
		return c, nil
	}
	for _, dir := range filepath.SplitList(env["PATH"]) {
		if path, err := exec.LookPath(filepath.Join(dir, req.Command)); err == nil {
			c.Path = path
			return c, nil
		}
	}
	return nil, fmt.Errorf("command: not found in PATH %s (got %q)", env["PATH"], req.Command)
}

// hostPath translates a path below /alloc, /local or /secrets. It returns other text unchanged.
func hostPath(req *hostapi.StartRequest, text string) string {
	for inTask, onHost := range map[string]string{"/alloc": req.AllocDir, "/local": req.LocalDir, "/secrets": req.SecretsDir} {
		if text == inTask || strings.HasPrefix(text, inTask+"/") {
			return onHost + strings.TrimPrefix(text, inTask)
		}
	}
	return text
}

// plainProcess implements Proc for a task without a container.
type plainProcess struct{ *shim.Proc }

// Probe implements Proc.
func (p plainProcess) Probe(req *hostapi.StartRequest, from LogMarks) Probe {
	pool := *req.Pool
	pool.ReadyFile = hostPath(req, pool.ReadyFile)
	onHost := *req
	onHost.Pool = &pool
	return (&process{Proc: p.Proc}).Probe(&onHost, from)
}

// SetCores implements Proc. A plain process may use every core.
func (plainProcess) SetCores(string) error { return nil }

// OOMKills implements Proc. Only a cgroup counts them.
func (plainProcess) OOMKills() *uint64 { return nil }

// Stats implements Proc. Only the CPU time is known.
func (p plainProcess) Stats() hostapi.Stats {
	stats := hostapi.Stats{At: time.Now()}
	if sample, err := p.Sample(); err == nil {
		stats.CPUUsec = sample.CPUUsec
	}
	return stats
}

// Disk implements Proc.
func (plainProcess) Disk(ctx context.Context, nomad ...string) (int64, error) {
	var m diskuse.Meter
	for _, dir := range nomad {
		if err := m.Tree(ctx, dir); err != nil {
			return m.Bytes, err
		}
	}
	return m.Bytes, nil
}
