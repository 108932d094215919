package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/driver/hostapi"
)

// Hostd is what commands need of the daemon of this machine; hostapi.Client is
// one.
type Hostd interface {
	Tasks(ctx context.Context) ([]hostapi.TaskStatus, error)
	SetPause(ctx context.Context, req *hostapi.PauseRequest) (*hostapi.PauseState, error)
	Freeze(ctx context.Context, id string) (*hostapi.TaskStatus, error)
	Thaw(ctx context.Context, id string, req *hostapi.ThawRequest) (*hostapi.TaskStatus, error)
}

const hintTasks = "`joule task list` lists this machine's tasks"

func (b *builder) task() *cli.Command {
	flags := func() []cli.Flag {
		return []cli.Flag{hostdConfigFlag()}
	}
	return group("task", "what runs on this machine",
		b.command(leaf{name: "list", usage: "list the tasks that this machine's daemon knows", flags: flags(), run: listTasks}),
		b.command(leaf{
			name: "freeze", usage: "stop a task where it is", args: []string{"TASK"}, flags: flags(),
			description: "It keeps its memory and uses no CPU; its time is recorded as standby, which is not charged, until it is thawed. TASK is its lease, such as L12, or as `joule task list` " +
				"names it. Example: joule task freeze L12",
			run: func(in *invocation) error {
				return in.turn("frozen", func(ctx context.Context, h Hostd, id string) (*hostapi.TaskStatus, error) { return h.Freeze(ctx, id) })
			},
		}),
		b.command(leaf{
			name: "thaw", usage: "let a frozen task go on", args: []string{"TASK"}, flags: flags(),
			description: "Example: joule task thaw L12",
			run: func(in *invocation) error {
				return in.turn("running", func(ctx context.Context, h Hostd, id string) (*hostapi.TaskStatus, error) {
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
func (in *invocation) hostd(ask func(ctx context.Context, h Hostd) error) error {
	config, err := in.required("config")
	if err != nil {
		return err
	}
	h, err := in.deps.Hostd(config)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(in.c.Context, in.timeout)
	defer cancel()
	err = ask(ctx, h)
	refused, isRefusal := errors.AsType[*hostapi.Error](err)
	dial, away := errors.AsType[*net.OpError](err)
	if away {
		err = dial // without the URL that stands for the socket
	}
	switch {
	case isRefusal && refused.Code == hostapi.ErrInvalid:
		return &fault{code: exitInvalid, cause: err}
	case isRefusal && refused.Code == hostapi.ErrNotFound:
		return &fault{code: exitNotFound, cause: err, hints: []string{hintTasks}}
	case isRefusal && refused.Code == hostapi.ErrUnavailable:
		return &fault{code: exitUnavailable, cause: err}
	case away, errors.Is(err, context.DeadlineExceeded):
		return &fault{code: exitUnavailable, cause: fmt.Errorf("this machine's daemon doesn't answer: %w", err),
			hints: []string{"joule doctor -config " + config + " examines this machine"}}
	}
	return err
}

func listTasks(in *invocation) error {
	shown := []taskShown{}
	err := in.hostd(func(ctx context.Context, h Hostd) error {
		tasks, err := h.Tasks(ctx)
		for i := range tasks {
			shown = append(shown, showTask(&tasks[i]))
		}
		return err
	})
	if err != nil {
		return err
	}
	return in.value(map[string][]taskShown{"tasks": shown}, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "TASK"}, output.Column{Title: "LEASE"}, output.Column{Title: "STATE"}, output.Column{Title: "STARTED"},
			output.Column{Title: "FROM USERS", Align: output.Right}, output.Column{Title: "TO USERS", Align: output.Right})
		for _, s := range shown {
			from, to := "-", "-"
			if s.Users != nil {
				from, to = bytesShown(s.Users.FromUsers), bytesShown(s.Users.ToUsers)
			}
			t.Row(s.name(), s.leaseName(), s.State, moment(s.StartedMs), from, to)
		}
		return t.Write(w)
	})
}

// bytesShown is a number of bytes as people read it: "98.8 GB".
func bytesShown(n uint64) string {
	v, unit := float64(n), "B"
	for _, next := range []string{"kB", "MB", "GB", "TB"} {
		if v < 1000 {
			break
		}
		v, unit = v/1000, next
	}
	if unit == "B" {
		return fmt.Sprintf("%d B", n)
	}
	return fmt.Sprintf("%.1f %s", v, unit)
}

// turn freezes or thaws the task that was named.
func (in *invocation) turn(now string, do func(context.Context, Hostd, string) (*hostapi.TaskStatus, error)) error {
	var shown taskShown
	err := in.hostd(func(ctx context.Context, h Hostd) error {
		tasks, err := h.Tasks(ctx)
		if err != nil {
			return err
		}
		id, err := findTask(tasks, in.arg(0))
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
	return in.value(shown, func(w io.Writer) error {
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
			return "", invalid(hintTasks, "TASK: several tasks are called %q: name one by its lease", short(text))
		}
		id = t.ID
	}
	if id == "" {
		return "", failed(exitNotFound, hintTasks, "no task %q runs on this machine", short(text))
	}
	return id, nil
}
