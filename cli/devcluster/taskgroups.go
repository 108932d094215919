package devcluster

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/driver/cgroup"
)

// killTimeout is how long the kernel may take to end the processes of a cluster's tasks.
const killTimeout = 10 * time.Second

// removeTaskGroups kills the tasks that the hosts in dir still have, and removes their cgroups.
// A killed hostd leaves these cgroups behind. Each has the name of its task's directory.
func removeTaskGroups(dir string) error {
	machine, err := cgroup.Detect(cgroup.DefaultRoot)
	if err != nil {
		return nil // without cgroups, no task had any
	}
	ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
	defer cancel()
	tasks, err := filepath.Glob(filepath.Join(dir, "*", "hostd", "tasks", "*"))
	if err != nil {
		return err
	}
	var errs []error
	for _, task := range tasks {
		group, err := machine.Group(filepath.Base(task))
		if err != nil {
			return err
		}
		if group.Exists() {
			errs = append(errs, group.Kill(), group.Remove(ctx))
		}
	}
	return errors.Join(errs...)
}
