package container

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
)

// Run runs a command in a task, as its user and with its environment. If the command fails, the
// error has the end of its output. If ctx ends first, the command is left to the task's end.
func Run(ctx context.Context, spec *shim.Spec, args []string) error {
	tmp, err := os.MkdirTemp("", "joule-exec-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tmp) }()
	cmd, err := oci.NewRunc(spec.Runtime, spec.RuntimeRoot).ExecCommand(spec.ContainerID, oci.ExecOptions{Args: args, Bundle: spec.Bundle, Dir: tmp})
	if err != nil {
		return err
	}
	var out lastOutput
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = []string{"PATH=" + os.Getenv("PATH")}, &out, &out, 100*time.Millisecond
	err = cmd.Start()
	for _, f := range cmd.ExtraFiles {
		_ = f.Close() // the runtime has its own
	}
	if err != nil {
		return err
	}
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

// lastOutput keeps as much of an output's end as suits a task's event.
type lastOutput []byte

func (o *lastOutput) Write(b []byte) (int, error) {
	const most = 200
	all := append(*o, b...)
	*o = append(all[:0], all[max(len(all)-most, 0):]...)
	return len(b), nil
}
