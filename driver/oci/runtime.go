package oci

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	runc "github.com/containerd/go-runc"
	"golang.org/x/sys/unix"
)

// Runtime is an OCI runtime. Its methods block until the runtime's own process
// has ended, or ctx, which kills it.
type Runtime interface {
	// OwnKernel says whether tasks have a kernel of the runtime's own (gVisor).
	// Such a runtime sets no limits on cgroups that are there before it, and gives
	// a command beside a task the terminal of its own process, where others make
	// one in the container and copy between the two.
	OwnKernel() bool
	// Create makes the container and leaves its first process waiting.
	Create(ctx context.Context, opt CreateOptions) error
	// Start lets the first process execute the command.
	Start(ctx context.Context, id string) error
	// Kill sends a signal to the first process.
	Kill(ctx context.Context, id string, sig unix.Signal) error
	// Delete removes what the runtime keeps of the container and its cgroups.
	// With force it is killed first, and that there is none is no error.
	Delete(ctx context.Context, id string, force bool) error
	State(ctx context.Context, id string) (*State, error)
	// Version is the runtime's own word for its version: "1.5.2".
	Version(ctx context.Context) (string, error)
	// ExecCommand is a process that runs a command in a running container, to be
	// started by the caller, who closes its ExtraFiles then.
	ExecCommand(id string, opt ExecOptions) (*Exec, error)
	// HasExecuted reports whether the command of that directory has begun: it isn't
	// there otherwise, or may not be executed.
	HasExecuted(dir string) bool
	// KillExec kills the command of that directory, whose runtime's process is by.
	// Killing that alone would leave the command running.
	KillExec(ctx context.Context, id, dir string, by int) error
}

// CreateOptions are a container's.
type CreateOptions struct {
	ID      string
	Bundle  string
	PidFile string // written by the runtime: the first process's pid
	LogFile string // the runtime's own messages
	// The container's stdio; nil is empty, or discards.
	Stdin, Stdout, Stderr *os.File
	// Terminal is given the other side of the terminal that the container's process has
	// instead; nil: it has none.
	Terminal func(master io.ReadWriteCloser)
}

// State is what a runtime knows of a container.
type State struct {
	Status string // "created", "running", "stopped"
	Pid    int
}

// Runc drives runc, and runtimes with its command line, through its binary.
type Runc struct {
	path, root string
}

// NewRunc returns the runtime at path, which keeps its state below root.
func NewRunc(path, root string) *Runc { return &Runc{path: path, root: root} }

func (r *Runc) client(logFile string) *runc.Runc {
	c := &runc.Runc{Command: r.path, Root: r.root}
	if logFile != "" {
		c.Log, c.LogFormat = logFile, runc.JSON
	}
	return c
}

// output runs the runtime at path and returns what it prints. All three streams are pipes,
// since os/exec would open the host's /dev/null for a missing one: see nullStreams.
func output(ctx context.Context, path string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(""), &stderr
	// With systemd's NOTIFY_SOCKET, runc would wait for the container to report that it is ready.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "NOTIFY_SOCKET=") })
	out, err := cmd.Output()
	if err != nil && stderr.Len() > 0 {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, err
}

// run runs one of the runtime's commands on our containers.
func (r *Runc) run(ctx context.Context, args ...string) ([]byte, error) {
	return output(ctx, r.path, append([]string{"--root", r.root}, args...)...)
}

// stdio hands files to the runtime, which gives them to the container.
type stdio struct{ in, out, err *os.File }

func (s stdio) Close() error          { return nil }
func (s stdio) Stdin() io.WriteCloser { return nil }
func (s stdio) Stdout() io.ReadCloser { return nil }
func (s stdio) Stderr() io.ReadCloser { return nil }
func (s stdio) Set(cmd *exec.Cmd) {
	cmd.Stdin, cmd.Stdout, cmd.Stderr = s.in, s.out, s.err
}

// Create implements Runtime. Its error holds the runtime's own message.
func (r *Runc) Create(ctx context.Context, opt CreateOptions) error {
	in, out, err := nullStreams(opt.Bundle)
	if err != nil {
		return fmt.Errorf("create container: %w", err)
	}
	defer func() { _ = in.Close() }()
	defer func() { _ = out.Close() }()
	how := &runc.CreateOpts{IO: stdio{cmp.Or(opt.Stdin, in), cmp.Or(opt.Stdout, out), cmp.Or(opt.Stderr, out)}, PidFile: opt.PidFile}
	create := func() error { return r.client(opt.LogFile).Create(ctx, opt.ID, opt.Bundle, how) }
	if opt.Terminal != nil {
		err = withTerminal(ctx, how, create, opt.Terminal)
	} else {
		err = create()
	}
	if err == nil {
		return nil
	}
	if msg := lastError(opt.LogFile); msg != "" {
		return errors.New(plain(msg))
	}
	return fmt.Errorf("create container: %w", err)
}

// lastError is the last error in a runtime's JSON log.
func lastError(logFile string) string {
	f, err := os.Open(logFile)
	if err != nil {
		return ""
	}
	defer f.Close()
	last := ""
	sc := bufio.NewScanner(f)
	sc.Buffer(nil, 1<<20)
	for sc.Scan() {
		var l struct{ Level, Msg string }
		if json.Unmarshal(sc.Bytes(), &l) == nil && (l.Level == "error" || l.Level == "fatal") {
			last = l.Msg
		}
	}
	return last
}

// plain strips the layers that say where in the runtime an error arose from
// what a person can act on.
func plain(msg string) string {
	for _, layer := range []string{
		"runc create failed: ", "unable to start container process: ", "error during container init: ",
		"starting container process caused: ",
	} {
		if _, rest, ok := strings.Cut(msg, layer); ok {
			msg = rest
		}
	}
	return strings.TrimSpace(msg)
}

// Start implements Runtime.
func (r *Runc) Start(ctx context.Context, id string) error {
	if _, err := r.run(ctx, "start", id); err != nil {
		return fmt.Errorf("start container: %w", err)
	}
	return nil
}

// Kill implements Runtime.
func (r *Runc) Kill(ctx context.Context, id string, sig unix.Signal) error {
	if _, err := r.run(ctx, "kill", id, strconv.Itoa(int(sig))); err != nil {
		return fmt.Errorf("signal container: %w", err)
	}
	return nil
}

// Delete implements Runtime.
func (r *Runc) Delete(ctx context.Context, id string, force bool) error {
	if _, err := os.Stat(filepath.Join(r.root, id)); force && errors.Is(err, os.ErrNotExist) {
		return nil
	}
	args := []string{"delete", id}
	if force {
		args = []string{"delete", "--force", id}
	}
	if _, err := r.run(ctx, args...); err != nil {
		return fmt.Errorf("delete container: %w", err)
	}
	return nil
}

// State implements Runtime.
func (r *Runc) State(ctx context.Context, id string) (*State, error) {
	var state State
	out, err := r.run(ctx, "state", id)
	if err == nil {
		err = json.Unmarshal(out, &state)
	}
	if err != nil {
		return nil, fmt.Errorf("read container's state: %w", err)
	}
	return &state, nil
}

// Version implements Runtime.
func (r *Runc) Version(ctx context.Context) (string, error) {
	out, err := output(ctx, r.path, "--version")
	if err != nil {
		return "", fmt.Errorf("ask %s for its version: %w", r.path, err)
	}
	v := parseVersion(out)
	if v == "" {
		return "", fmt.Errorf("ask %s for its version: got %q", r.path, bytes.TrimSpace(out))
	}
	return v, nil
}

// parseVersion finds the last word of the line that has the word version.
func parseVersion(out []byte) string {
	for line := range bytes.Lines(out) {
		f := strings.Fields(string(line))
		if len(f) >= 2 && f[len(f)-2] == "version" {
			return f[len(f)-1]
		}
	}
	return ""
}

// execFIFO is where a container's first process waits for the start.
const execFIFO = "exec.fifo"

// ErrNoExecFIFO is returned by OpenExecFIFO where the runtime has none.
var ErrNoExecFIFO = errors.New("the runtime keeps no exec.fifo")

// OpenExecFIFO lets the container's first process go, as `runc start` does, but
// without the time that a process of its own takes. pid is the first process.
func (r *Runc) OpenExecFIFO(id string, pid int) error {
	path := filepath.Join(r.root, id, execFIFO)
	// crun's first process reads the FIFO, and has it open by now; runc's writes
	// to it. What the runtime did tells which it is.
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	switch {
	case errors.Is(err, unix.ENOENT):
		return ErrNoExecFIFO
	case errors.Is(err, unix.ENXIO):
		err = awaitWriter(path, pid)
	case err == nil:
		defer unix.Close(fd)
	}
	if err != nil {
		return fmt.Errorf("start container %q by its %s: %w", id, execFIFO, err)
	}
	// While the FIFO is there, the runtime takes the container for one not started.
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove %s of container %q: %w", execFIFO, id, err)
	}
	if fd >= 0 {
		if _, err := unix.Write(fd, []byte{0}); err != nil {
			return fmt.Errorf("start container %q by its %s: %w", id, execFIFO, err)
		}
	}
	return nil
}

// awaitWriter lets a first process in that writes to the FIFO: the kernel wakes
// it when the FIFO's reader is there.
func awaitWriter(path string, pid int) error {
	// The writer may not be there yet: runc's first process opens it after
	// `runc create` has returned. A reader that doesn't wait for it is enough to
	// let it in; poll then says when it has written.
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("open pidfd of %d: %w", pid, err)
	}
	defer unix.Close(pidfd)
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}, {Fd: int32(pidfd), Events: unix.POLLIN}}
	for {
		n, err := unix.Poll(fds, int(execFIFOTimeout.Milliseconds()))
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return err
		case n == 0:
			return fmt.Errorf("the first process is not there after %s", execFIFOTimeout)
		case fds[0].Revents == 0:
			return errors.New("the first process died")
		}
		return nil
	}
}

// execFIFOTimeout bounds the wait for a first process to come to its FIFO.
const execFIFOTimeout = 10 * time.Second

// ReadPid reads a runtime's pid file.
func ReadPid(path string) (int, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return 0, fmt.Errorf("read pid file: %w", err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil || pid <= 1 {
		return 0, fmt.Errorf("read pid file: got %q", b)
	}
	return pid, nil
}

var _ Runtime = (*Runc)(nil)
