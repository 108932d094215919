package shim

import (
	"context"
	"os"
	"time"

	"github.com/joulecloud/joule/driver/cgroup"
)

// processGroup controls all processes of a task. It is a cgroup.Group for a container, and a
// processTree for a plain process.
type processGroup interface {
	Freeze(ctx context.Context) error
	Hold(ctx context.Context) error
	Thaw() error
	Frozen() (bool, error)
	FrozenFor() *time.Duration
	Events() (*os.File, error)
	Kill() error
	WaitEmpty(ctx context.Context) error
}

// groupOf returns the processes of the task in dir. The cgroup is nil for a plain process.
func groupOf(dir string, spec *Spec) (processGroup, *cgroup.Group, error) {
	if spec.Plain != nil {
		return processTree{dir}, nil, nil
	}
	host, err := cgroup.Detect(cgroup.DefaultRoot)
	if err != nil {
		return nil, nil, err
	}
	group, err := host.Group(spec.ContainerID)
	if err != nil {
		return nil, nil, err
	}
	return group, group, nil
}
