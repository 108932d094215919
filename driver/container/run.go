package container

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
)

// Run runs a command in a task, as its user and with its environment. If the command fails, the
// error has the end of its output. If ctx ends first, the command is left to the task's end.
func Run(ctx context.Context, spec *shim.Spec, args []string) error {
	var out lastOutput
	cmd, cleanUp, err := startExec(spec, args, func(cmd *oci.Exec) {
		cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &out, 100*time.Millisecond
	})
	if err != nil {
		return err
	}
	defer cleanUp()
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })()
	switch err := cmd.Wait(); {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // its children may keep its output open
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	default:
		return fmt.Errorf("%w: %q", err, bytes.TrimSpace(out))
	}
}

// Stream is Run with the command's standard input and output. It waits until out has taken all the output. If ctx
// ends first, in and out may still be in use when it returns.
func Stream(ctx context.Context, spec *shim.Spec, args []string, in io.Reader, out io.Writer) error {
	var stderr lastOutput
	cmd, cleanUp, err := startExec(spec, args, func(cmd *oci.Exec) { cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, &stderr })
	if err != nil {
		return err
	}
	defer cleanUp()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case err := <-ended:
		const exitKilled = 128 + 9
		if cmd.ProcessState.ExitCode() == exitKilled && len(stderr) == 0 {
			return fmt.Errorf("%w: the transfer was killed, perhaps for lack of memory (--memory)", err)
		}
		if err != nil {
			return fmt.Errorf("%w: %q", err, bytes.TrimSpace(stderr))
		}
		return nil
	case <-ctx.Done(): // the task can hold the streams open, so Wait may not return
		_ = cmd.Process.Kill()
		return context.Cause(ctx)
	}
}

// startExec starts a command in a task, once connect has set its streams.
func startExec(spec *shim.Spec, args []string, connect func(*oci.Exec)) (cmd *oci.Exec, cleanUp func(), err error) {
	tmp, err := os.MkdirTemp("", "joule-exec-")
	if err != nil {
		return nil, nil, err
	}
	cleanUp = func() { _ = os.RemoveAll(tmp) }
	cmd, err = oci.NewRunc(spec.Runtime, spec.RuntimeRoot).ExecCommand(spec.ContainerID, oci.ExecOptions{Args: args, Bundle: spec.Bundle, Dir: tmp})
	if err != nil {
		cleanUp()
		return nil, nil, err
	}
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	connect(cmd)
	err = cmd.Start()
	for _, f := range cmd.ExtraFiles {
		_ = f.Close() // the runtime has its own
	}
	if err != nil {
		cleanUp()
		return nil, nil, err
	}
	return cmd, cleanUp, nil
}

// lastOutput keeps as much of an output's end as suits a task's event.
type lastOutput []byte

func (o *lastOutput) Write(b []byte) (int, error) {
	const most = 200
	all := append(*o, b...)
	*o = append(all[:0], all[max(len(all)-most, 0):]...)
	return len(b), nil
}
