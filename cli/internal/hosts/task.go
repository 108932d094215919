package hosts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/driver/hostapi"
)

const hintTasks = "`joule task list` lists this machine's tasks"

func taskCommand(b *frame.Builder) *cli.Command {
	flags := func() []cli.Flag {
		return []cli.Flag{hostdConfigFlag()}
	}
	return frame.Group("task", "manage the tasks on this machine",
		b.Command(frame.Leaf{Name: "list", Usage: "list the tasks on this machine", Flags: flags(), Run: listTasks}),
		b.Command(frame.Leaf{
			Name: "freeze", Usage: "freeze a running task", Args: []string{"TASK"}, Flags: flags(),
			Description: "A frozen task keeps its memory and uses no CPU. Its time is recorded as standby, which is not charged. TASK is a lease, such as L12, or a name that `joule task list` " +
				"shows. Example: joule task freeze L12",
			Run: func(in *frame.Invocation) error {
				return turn(in, "frozen", func(ctx context.Context, h frame.Hostd, id string) (*hostapi.TaskStatus, error) {
					return h.Freeze(ctx, id)
				})
			},
		}),
		b.Command(frame.Leaf{
			Name: "thaw", Usage: "resume a frozen task", Args: []string{"TASK"}, Flags: flags(),
			Description: "Example: joule task thaw L12",
			Run: func(in *frame.Invocation) error {
				return turn(in, "running", func(ctx context.Context, h frame.Hostd, id string) (*hostapi.TaskStatus, error) {
					return h.Thaw(ctx, id, &hostapi.ThawRequest{})
				})
			},
		}))
}

// taskShown is the JSON of a task.
type taskShown struct {
	ID        string `json:"id"`    // alloc/task/invocation
	Lease     uint64 `json:"lease"` // 0: it has none yet
	State     string `json:"state"` // "starting", "running", "frozen", "exited"
	StartedMs int64  `json:"started_ms"`

	Users *hostapi.UserTraffic `json:"users_bytes,omitempty"` // nil: it has no service
}

func showTask(st *hostapi.TaskStatus) taskShown {
	t := taskShown{ID: st.ID, Lease: st.LeaseID, State: string(st.State), Users: st.Users}
	if st.State == hostapi.StateRunning && st.Standby {
		t.State = "frozen"
	}
	if !st.StartedAt.IsZero() {
		t.StartedMs = st.StartedAt.UnixMilli()
	}
	return t
}

// name is the task as people name it: the beginning of its allocation, as Nomad
// shows it, and its name there.
func (t taskShown) name() string {
	alloc, rest, _ := strings.Cut(t.ID, "/")
	task := rest[:max(strings.LastIndexByte(rest, '/'), 0)]
	return alloc[:min(len(alloc), 8)] + "/" + task
}

// leaseName is "L12", "-" for none.
func (t taskShown) leaseName() string {
	if t.Lease == 0 {
		return "-"
	}
	return fmt.Sprintf("L%d", t.Lease)
}

// hostd asks the daemon of this machine within --timeout.
func hostd(in *frame.Invocation, ask func(ctx context.Context, h frame.Hostd) error) error {
	config, err := in.Required("config")
	if err != nil {
		return err
	}
	h, err := in.Deps.Hostd(config)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(in.CLI.Context, in.Timeout)
	defer cancel()
	err = ask(ctx, h)
	refused, isRefusal := errors.AsType[*hostapi.Error](err)
	dial, away := errors.AsType[*net.OpError](err)
	if away {
		err = dial // without the URL that stands for the socket
	}
	switch {
	case isRefusal && refused.Code == hostapi.ErrInvalid:
		return &frame.Fault{Code: frame.ExitInvalid, Cause: err}
	case isRefusal && refused.Code == hostapi.ErrNotFound:
		return &frame.Fault{Code: frame.ExitNotFound, Cause: err, Hints: []string{hintTasks}}
	case isRefusal && refused.Code == hostapi.ErrUnavailable:
		return &frame.Fault{Code: frame.ExitUnavailable, Cause: err}
	case away, errors.Is(err, context.DeadlineExceeded):
		return &frame.Fault{Code: frame.ExitUnavailable, Cause: fmt.Errorf("hostd on this machine doesn't respond: %w", err),
			Hints: []string{"joule doctor -config " + config + " examines this machine"}}
	}
	return err
}

func listTasks(in *frame.Invocation) error {
	shown := []taskShown{}
	err := hostd(in, func(ctx context.Context, h frame.Hostd) error {
		tasks, err := h.Tasks(ctx)
		for i := range tasks {
			shown = append(shown, showTask(&tasks[i]))
		}
		return err
	})
	if err != nil {
		return err
	}
	return in.Value(map[string][]taskShown{"tasks": shown}, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "TASK"}, output.Column{Title: "LEASE"}, output.Column{Title: "STATE"}, output.Column{Title: "STARTED"},
			output.Column{Title: "FROM USERS", Align: output.Right}, output.Column{Title: "TO USERS", Align: output.Right})
		for _, s := range shown {
			from, to := "-", "-"
			if s.Users != nil {
				from, to = render.BytesShown(s.Users.FromUsers), render.BytesShown(s.Users.ToUsers)
			}
			t.Row(s.name(), s.leaseName(), s.State, render.Moment(s.StartedMs), from, to)
		}
		return t.Write(w)
	})
}

// turn freezes or thaws the task that was named.
func turn(in *frame.Invocation, now string, do func(context.Context, frame.Hostd, string) (*hostapi.TaskStatus, error)) error {
	var shown taskShown
	err := hostd(in, func(ctx context.Context, h frame.Hostd) error {
		tasks, err := h.Tasks(ctx)
		if err != nil {
			return err
		}
		id, err := findTask(tasks, in.Arg(0))
		if err != nil {
			return err
		}
		st, err := do(ctx, h, id)
		if err == nil {
			shown = showTask(st)
		}
		return err
	})
	if err != nil {
		return err
	}
	return in.Value(shown, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, output.Clean(fmt.Sprintf("task %s (lease %s) is %s", shown.name(), shown.leaseName(), now)))
		return err
	})
}

// findTask finds the one task that has not ended with that lease, name or id.
func findTask(tasks []hostapi.TaskStatus, text string) (id string, err error) {
	for i := range tasks {
		t := showTask(&tasks[i])
		if t.ID == text {
			return t.ID, nil
		}
		if tasks[i].State == hostapi.StateExited || text != t.name() && !strings.EqualFold(text, t.leaseName()) {
			continue
		}
		if id != "" {
			return "", frame.Invalidf(hintTasks, "TASK: several tasks are called %q: name one by its lease", frame.Short(text))
		}
		id = t.ID
	}
	if id == "" {
		return "", frame.Failf(frame.ExitNotFound, hintTasks, "no task %q runs on this machine", frame.Short(text))
	}
	return id, nil
}
