package shim

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/joulecloud/joule/driver/internal/tasklogs"
	"github.com/joulecloud/joule/driver/oci"
)

// terminalLinger is how long the shim waits for a task's last terminal output.
const terminalLinger = 500 * time.Millisecond

// stdio sets up a container's stdin, stdout and stderr. The caller closes the returned
// files once the container is created. Files that stay open while the task runs are added
// to s.files.
func (s *shim) stdio(opt *oci.CreateOptions, user oci.HostUser) (created []*os.File, err error) {
	s.logs, err = tasklogs.New(s.dir)
	if err != nil {
		return nil, err
	}
	logs := io.Discard // of a terminal
	for _, o := range []struct {
		path string
		file **os.File
	}{{s.spec.StdoutPath, &opt.Stdout}, {s.spec.StderrPath, &opt.Stderr}} {
		if o.path == "" {
			continue
		}
		task, err := s.logs.Add(s.spec.logRoot(o.path), o.path, user.UID, user.GID)
		if err != nil {
			return created, err
		}
		s.files = append(s.files, task)
		*o.file = task
		if o.file == &opt.Stdout {
			logs = task
		}
	}
	if s.spec.Terminal {
		opt.Stdout, opt.Stderr = nil, nil
		opt.Terminal = func(master io.ReadWriteCloser) { s.copyTerminal(master, logs) }
		return created, nil
	}
	if s.spec.Stdin {
		task, keep, err := os.Pipe()
		if err != nil {
			return created, fmt.Errorf("make stdin: %w", err)
		}
		created = append(created, task)
		s.files = append(s.files, keep) // nothing is ever written there
		if err := task.Chown(user.UID, user.GID); err != nil {
			return created, fmt.Errorf("make stdin: %w", err)
		}
		opt.Stdin = task
	}
	return created, nil
}

// copyTerminal copies a task's terminal output to its log. A terminal merges stdout and
// stderr, so there is only one log.
func (s *shim) copyTerminal(master io.ReadWriteCloser, to io.Writer) {
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		_, _ = io.Copy(to, master) // it ends with an error (EIO) when nobody has the other side open
	}()
	s.terminal = func() {
		select {
		case <-copied:
		case <-time.After(terminalLinger):
		}
		_ = master.Close()
	}
}
