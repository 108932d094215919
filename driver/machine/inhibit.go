package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// logindRuns is a link that systemd keeps while that unit is active.
const logindRuns = "/run/systemd/units/invocation:systemd-logind.service"

// InhibitSleep keeps logind from suspending the machine until ctx ends. It returns sooner, with an
// error, if it can't. Where logind doesn't run it returns nil at once.
func InhibitSleep(ctx context.Context) error {
	if _, err := os.Lstat(logindRuns); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return inhibit(ctx, "systemd-inhibit")
}

// inhibit holds the lock for as long as cat's input is open, so it goes when this process is killed.
// It leaves idleness alone: screen savers are to go on working.
func inhibit(ctx context.Context, program string) error {
	cmd := exec.CommandContext(ctx, program, "--what=sleep", "--mode=block", "--who=Joule", "--why=Paid tasks are running; `joule pause` moves them away", "cat")
	input, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	cmd.Cancel, cmd.WaitDelay = input.Close, time.Second
	out, err := cmd.CombinedOutput()
	select {
	case <-ctx.Done():
		return nil
	default:
		return fmt.Errorf("%s has ended (%v): %s", program, err, strings.TrimSpace(string(out)))
	}
}
