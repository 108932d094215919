package nomadguard

import (
	"errors"
	"io/fs"
	"log/slog"

	"github.com/joulecloud/joule/internal/confinement"
)

// failLeavingPaths fails the allocations whose names or templates' paths leave their directories, before the client
// restores them. They are from before the servers checked that, or didn't come through the servers.
func failLeavingPaths(d dirs, log *slog.Logger) error {
	state, err := openState(d.state)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the client's first start
	}
	if err != nil {
		return err
	}
	defer state.close()
	allocs, err := state.allocations()
	if err != nil {
		return err
	}
	for _, a := range allocs {
		fault := checkPaths(a)
		if fault == nil || !a.live {
			continue
		}
		log.Error("failing an allocation that leaves its directories", "namespace", a.Namespace, "job", a.JobID, "error", fault)
		if err := state.fail([]allocation{a}, "Stopped by the host: a task's name or a template's path "+fault.Error()); err != nil {
			return err
		}
	}
	return nil
}

func checkPaths(a allocation) error {
	for _, t := range a.tasks() {
		if err := confinement.CheckTaskName(t.Name); err != nil {
			return err
		}
		for _, template := range t.Templates {
			for _, path := range []string{template.SourcePath, template.DestPath} {
				if _, err := confinement.TaskPath(path); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
