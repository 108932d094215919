package shim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Withdraw ends a task whose command got no permit, and removes all that there is of it, so
// that another can be launched in its directory.
func (p *Proc) Withdraw(ctx context.Context) error {
	killed := p.Kill()
	select {
	case <-p.done:
	case <-ctx.Done():
		return errors.Join(killed, fmt.Errorf("withdraw container %q: %w", p.spec.ContainerID, ErrRunning))
	}
	if err := p.Cleanup(ctx); err != nil {
		return err
	}
	// Remove ProcessFile before SpecFile: without ProcessFile the shim counts as never
	// launched.
	for _, name := range []string{ExitFile, PermitFile, pidFile, runtimeLogFile, ProcessFile, SpecFile} {
		if err := os.Remove(filepath.Join(p.dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("withdraw container %q: %w", p.spec.ContainerID, err)
		}
	}
	return nil
}
