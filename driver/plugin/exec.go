package plugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/idlestop"
	"github.com/joulecloud/joule/driver/oci"
)

const (
	// checkGPUsTimeout outlasts hostd's wait for a slow probe.
	checkGPUsTimeout = time.Minute
	// execLinger is for what a command's leftover children still hold open after
	// its end, and for a runtime to return after its command was killed.
	execLinger = 500 * time.Millisecond
	// execKillWait limits the wait for the command's pid, and then the call that kills the command.
	execKillWait = 5 * time.Second
	execPidEvery = 10 * time.Millisecond
	// notExecuted is a shell's exit code for a command that isn't there.
	notExecuted = 127
	// cannotExecute is a shell's exit code for a command that is there and can't be run.
	cannotExecute = 126
	// execOutputMost is how much of a script check's output is kept, its end.
	execOutputMost = 64 << 10
)

var errFrozen = errors.New("it is frozen, as a standby of its pool or by its host: " +
	"choose an allocation that holds a slot (joule pool status), or wait until this one is thawed")

// execCommand is the runtime's own exec: same namespaces, user, environment and
// cgroup as the task.
type execCommand struct {
	runtime   oci.Runtime
	container string
	cmd       *oci.Exec
	tmp       string // of the runtime's
	user      oci.HostUser
	outputs   []*output
	session   io.Closer // keeps the task from counting as idle; nil: it doesn't
}

// output is a pipe that a command writes to.
type output struct {
	read, write *os.File
	copied      chan struct{}
}

// write has what the command writes there copied to each of the writers: its stdout
// and stderr. The pipes are its user's, who may open them by name (/dev/stderr).
func (x *execCommand) write(stdout, stderr io.Writer) error {
	for _, to := range []io.Writer{stdout, stderr} {
		r, w, err := os.Pipe()
		if err != nil {
			return fmt.Errorf("exec %q: %w", x.name(), err)
		}
		o := &output{read: r, write: w, copied: make(chan struct{})}
		x.outputs = append(x.outputs, o)
		go func() {
			defer close(o.copied)
			_, _ = io.Copy(to, r) // it ends with an error where nobody listens any more
			copyRest(to, r)
			_ = r.Close()
		}()
		if err := w.Chown(x.user.UID, x.user.GID); err != nil {
			return fmt.Errorf("exec %q: %w", x.name(), err)
		}
	}
	x.cmd.Stdout, x.cmd.Stderr = x.outputs[0].write, x.outputs[1].write
	return nil
}

// copyRest passes on what a pipe still holds, whatever its deadline. A slow reader would otherwise lose the end
// of a command's output.
func copyRest(to io.Writer, pipe *os.File) {
	const pipeBytes = 64 << 10
	raw, err := pipe.SyscallConn()
	if err != nil {
		return
	}
	rest := make([]byte, pipeBytes)
	n := 0
	_ = raw.Control(func(fd uintptr) { n, _ = syscall.Read(int(fd), rest) }) // doesn't block
	if n > 0 {
		_, _ = to.Write(rest[:n]) // fails only if nobody listens
	}
}

// drain waits for what the command wrote last; what its leftover children still
// write isn't waited for.
func (x *execCommand) drain() {
	for _, o := range x.outputs {
		_ = o.read.SetReadDeadline(time.Now().Add(execLinger)) // fails where it is closed
		<-o.copied
	}
}

func (d *Driver) newExec(id string, command []string, tty bool) (*execCommand, error) {
	if len(command) == 0 {
		return nil, errors.New("exec: no command")
	}
	st, err := d.status(id)
	if err != nil {
		return nil, err
	}
	if st.State != hostapi.StateRunning {
		return nil, fmt.Errorf("exec in task %q: it is not running (%s)", taskName(id), st.State)
	}
	d.endBatchWait(id)
	if st.Standby { // the command would freeze too, as soon as it joined the task's cgroup
		return nil, fmt.Errorf("exec in task %q: %w", taskName(id), errFrozen)
	}
	if st.Runtime == "" || st.ContainerID == "" {
		return nil, fmt.Errorf("exec in task %q: it runs without a container, or hostd does not say how to reach its container", taskName(id))
	}
	if st.GPU != nil && copiesFiles(command) {
		err := d.ask(checkGPUsTimeout, func(ctx context.Context, c *hostapi.Client) error { return c.CheckGPUs(ctx, id) })
		if isCode(err, hostapi.ErrRefused) { // an older hostd doesn't know the request
			return nil, err
		}
	}
	tmp, err := os.MkdirTemp("", "joule-exec-")
	if err != nil {
		return nil, fmt.Errorf("exec in task %q: %w", taskName(id), err)
	}
	x := &execCommand{runtime: oci.NewRunc(st.Runtime, st.RuntimeRoot), container: st.ContainerID, tmp: tmp}
	if x.user, err = oci.UserOnHost(st.Bundle); err != nil {
		x.user = oci.HostUser{UID: -1, GID: -1} // the pipes stay root's, which most commands don't mind
	}
	if x.cmd, err = x.runtime.ExecCommand(x.container, oci.ExecOptions{Args: command, TTY: tty, Bundle: st.Bundle, Dir: tmp}); err != nil {
		os.RemoveAll(tmp)
		return nil, fmt.Errorf("exec in task %q: %w", taskName(id), err)
	}
	x.cmd.Env = []string{"PATH=" + defaultPath}
	x.cmd.WaitDelay = execLinger
	if st.SessionsFile != "" && isSession(command) {
		// A full disk must not keep the user out. hostd can't make the file then either, and takes the use for unknown.
		x.session, _ = idlestop.BeginSession(st.SessionsFile)
	}
	return x, nil
}

// isSession reports whether a command is a user's, and not one of the requests with which `joule run` copies files.
func isSession(command []string) bool {
	if len(command) < 3 || command[0] != batchinit.Program {
		return true
	}
	return slices.Contains([]string{batchinit.Shell, batchinit.Dial, batchinit.SFTP, batchinit.Stdin}, command[2])
}

// release removes what the command has needed on the host.
func (x *execCommand) release() {
	_ = os.RemoveAll(x.tmp)
	if x.session != nil {
		_ = x.session.Close() // only read
	}
}

// copiesFiles reports whether a command is `joule run` fetching a checkpoint or results.
func copiesFiles(command []string) bool {
	return len(command) > 2 && command[0] == batchinit.Program && (command[2] == batchinit.Save || command[2] == batchinit.Get)
}

// start starts the runtime. When it can't, nothing is left of the command.
func (x *execCommand) start() error {
	if err := x.cmd.Start(); err != nil {
		x.drop()
		return fmt.Errorf("exec %q: %w", x.name(), err)
	}
	x.closeFiles()
	return nil
}

// drop is for a command that isn't started.
func (x *execCommand) drop() {
	x.closeFiles()
	x.release()
}

// closeFiles closes what the runtime has, or never will.
func (x *execCommand) closeFiles() {
	for _, f := range x.cmd.ExtraFiles {
		_ = f.Close()
	}
	for _, o := range x.outputs {
		_ = o.write.Close()
	}
}

// wait returns the command's exit code; when ctx ends first, the command is
// killed and the error is ctx's.
func (x *execCommand) wait(ctx context.Context) (int, error) {
	defer x.release()
	defer x.drain()
	ended := make(chan error, 1)
	go func() { ended <- x.cmd.Wait() }()
	var err error
	select {
	case err = <-ended:
	case <-ctx.Done():
		x.kill(ended)
		return -1, fmt.Errorf("exec %q: %w", x.name(), ctx.Err())
	}
	// Children that outlived the command held its output open; they may.
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) && !errors.Is(err, exec.ErrWaitDelay) {
		return -1, fmt.Errorf("exec %q: %w", x.name(), err)
	}
	if ws, ok := x.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
		return 128 + int(ws.Signal()), nil
	}
	code := x.cmd.ProcessState.ExitCode()
	if code != 0 && !x.runtime.HasExecuted(x.tmp) {
		return notExecuted, nil // runtimes have codes of their own for it
	}
	return code, nil
}

// kill ends the command in its container, and the runtime if it doesn't follow.
func (x *execCommand) kill(ended <-chan error) {
	// The runtime writes the command's pid only after the command has begun. Killing the runtime before
	// that would leave the command running.
	deadline := time.Now().Add(execKillWait)
	for len(ended) == 0 && !x.runtime.HasExecuted(x.tmp) && time.Now().Before(deadline) {
		<-time.After(execPidEvery)
	}
	ctx, cancel := context.WithTimeout(context.Background(), execKillWait)
	defer cancel()
	if err := x.runtime.KillExec(ctx, x.container, x.tmp, x.cmd.Process.Pid); err == nil {
		t := time.NewTimer(execLinger)
		defer t.Stop()
		select {
		case <-ended:
			return
		case <-t.C:
		}
	}
	_ = x.cmd.Process.Kill()
	<-ended
}

func (x *execCommand) name() string { return filepath.Base(x.cmd.Args[0]) + " exec" }

// tail keeps the end of what is written to it.
type tail struct{ b []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.b = append(t.b, p...)
	if over := len(t.b) - execOutputMost; over > 0 {
		t.b = append(t.b[:0], t.b[over:]...)
	}
	return len(p), nil
}

var _ io.Writer = (*tail)(nil)
