package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/cli/outside"
	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/hostapi"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// member is one of the tasks that a fault hits.
type member struct {
	name      string
	alloc     string
	lease     *joulev1.Lease
	container string
	still     *still // nil: it wasn't frozen
}

// members are a short task, which may end during the fault, a long one, which
// outlasts it and has an image and, where there can be one, a network of its own,
// and one that is frozen while it happens.
func (f *fixture) members(t *testing.T, h *devcluster.Host, fault time.Duration) []*member {
	t.Helper()
	var all []*member
	for _, m := range []struct {
		name string
		runs time.Duration
	}{{"short", 1500 * time.Millisecond}, {"long", fault + 6*time.Second}, {"frozen", 5 * time.Second}} {
		spec := sleepFor(m.runs)
		if m.name == "long" {
			spec = f.asleep(t, m.runs)
			if h == f.cluster.Hosts[0] && f.network.missing == "" {
				spec.mutate = func(j *api.Job) { j.TaskGroups[0].Networks = []*api.NetworkResource{{Mode: "bridge"}} }
			}
		}
		spec.host = h.Name
		_, alloc := f.submit(t, spec)
		all = append(all, &member{name: m.name, alloc: alloc})
	}
	// The last is frozen as soon as it runs: it could end while the long one gets its network.
	for _, m := range slices.Backward(all) {
		m.lease = f.executed(t, m.alloc)
		m.container = hostapi.ContainerID(m.alloc + "/main/" + m.lease.Invocation)
		if m.name == "frozen" {
			m.freeze(t, h)
		}
		f.begun(t, m.alloc)
	}
	return all
}

// executed waits for the allocation's lease and for its task's first instruction.
// The task may be over by then.
func (f *fixture) executed(t *testing.T, alloc string) *joulev1.Lease {
	t.Helper()
	var lease *joulev1.Lease
	eventually(t, nomadWait, "lease", func() error {
		ls := f.leases(t, alloc)
		if len(ls) != 1 {
			return fmt.Errorf("%d leases", len(ls))
		}
		lease = ls[0]
		_, err := f.seen(hostapi.ContainerID(alloc+"/main/"+lease.Invocation), "sleep")
		return err
	})
	return lease
}

// begun is executed, and also waits until Nomad knows of the start. That can take seconds on a busy machine.
func (f *fixture) begun(t *testing.T, alloc string) *joulev1.Lease {
	t.Helper()
	lease := f.executed(t, alloc)
	eventually(t, nomadWait, "start in Nomad", func() error {
		// An agent that dies before it has noted the start runs the task anew.
		a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, nil)
		if err == nil && (a.TaskStates["main"] == nil || a.TaskStates["main"].State == "pending") {
			err = errors.New("Nomad hasn't heard of its start")
		}
		return err
	})
	return lease
}

// seen is what the observer saw of the command in a container.
func (f *fixture) seen(container, command string) (outside.Run, error) {
	runs, err := f.observer.Runs("joule", command)
	if err != nil {
		return outside.Run{}, err
	}
	for _, r := range runs {
		if r.Container == container {
			return r, nil
		}
	}
	return outside.Run{}, fmt.Errorf("the observer saw no %s in container %s", command, container)
}

// freezer is the file that freezes the task, "" where it has no cgroup.
func (m *member) freezer() string {
	for _, root := range []string{cgroup.DefaultRoot + "/unified", cgroup.DefaultRoot} {
		if p := filepath.Join(root, cgroup.Parent, m.container, "cgroup.freeze"); exists(p) {
			return p
		}
	}
	return ""
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// still is when a task stood still: between each two moments it was frozen, and
// thawed. They are on the observer's clock; a thaw at 0 never came.
type still struct{ frozen, thawed [2]time.Duration }

// within is how long the task stood still in a run, at least and at most.
func (s *still) within(r outside.Run) (least, most time.Duration) {
	if s == nil {
		return 0, 0
	}
	thawed := s.thawed
	if thawed[0] == 0 {
		thawed = [2]time.Duration{r.Exit, r.Exit}
	}
	return max(min(thawed[0], r.Exit)-s.frozen[1], 0), min(thawed[1], r.Exit) - s.frozen[0]
}

// id is hostd's name of the task.
func (m *member) id() string { return m.alloc + "/main/" + m.lease.Invocation }

// freeze makes the task stand by, as its supplier can.
func (m *member) freeze(t *testing.T, h *devcluster.Host) {
	t.Helper()
	eventually(t, 10*time.Second, "freeze", func() error { // hostd may not have heard yet that it runs
		began := outside.Monotonic()
		_, err := h.Hostd().Freeze(t.Context(), m.id())
		m.still = &still{frozen: [2]time.Duration{began, outside.Monotonic()}}
		return err
	})
}

// thaw lets the task go on, unless the fault has ended it.
func (m *member) thaw(t *testing.T, h *devcluster.Host) {
	t.Helper()
	began := outside.Monotonic()
	eventually(t, 30*time.Second, "thaw", func() error {
		_, err := h.Hostd().Thaw(t.Context(), m.id(), &hostapi.ThawRequest{})
		refused, ok := errors.AsType[*hostapi.Error](err)
		switch {
		case err == nil:
			m.still.thawed = [2]time.Duration{began, outside.Monotonic()}
		case ok && (refused.Code == hostapi.ErrInvalid || refused.Code == hostapi.ErrNotFound):
			return nil
		}
		return err
	})
}

// precision is how exact a bill must be. An emulated processor (tools/vm) is
// late for the observer.
var precision = func() time.Duration {
	if os.Getenv("EMULATED") != "" {
		return 200 * time.Millisecond
	}
	return time.Millisecond
}()

// judge compares a bill with what the observer saw. It returns the status that
// Nomad must have.
func (f *fixture) judge(t *testing.T, m *member, lease *joulev1.Lease, gap time.Duration) (status string) {
	t.Helper()
	var run outside.Run
	eventually(t, 5*time.Second, "end of "+m.name, func() (err error) {
		if run, err = f.seen(m.container, "sleep"); err == nil && run.Exit == 0 {
			err = errors.New("it still runs")
		}
		return err
	})
	billed := time.Duration(lease.Billed.WallMs) * time.Millisecond
	leastStill, mostStill := m.still.within(run)
	over, missing := billed-(run.Wall()-leastStill), run.Wall()-mostStill-billed
	t.Logf("%s: billed %v, outside %v less %v to %v that it stood still, quality %v", m.name, billed, run.Wall(), leastStill, mostStill, lease.Quality)
	switch {
	case over > precision:
		t.Errorf("%s: overpaid by %v", m.name, over)
	case len(lease.Quality) == 0 && missing > precision:
		t.Errorf("%s: %v are missing, and no flag says so", m.name, missing)
	case len(lease.Quality) > 0 && gap == 0:
		t.Errorf("%s: got quality flags %v, want none", m.name, lease.Quality)
	case missing > gap+precision:
		t.Errorf("%s: %v are missing, want at most %v", m.name, missing, gap)
	}
	f.provenCharge(t, lease)
	if slices.Contains(lease.Quality, "exit_estimated") {
		return api.AllocClientStatusFailed
	}
	return api.AllocClientStatusComplete
}

// knows waits until Nomad has the task's end as it was.
func (f *fixture) knows(t *testing.T, m *member, status string) {
	t.Helper()
	eventually(t, nomadWait, "status "+status+" of "+m.name, func() error {
		a, _, err := f.cluster.NomadAPI.Allocations().Info(m.alloc, nil)
		if err != nil {
			return err
		}
		if a.ClientStatus != status {
			return fmt.Errorf("allocation is %s: %s", a.ClientStatus, taskEvents(a))
		}
		return nil
	})
}

// nothingLeft waits until no process, cgroup, mount or network of the task is left.
func (f *fixture) nothingLeft(t *testing.T, m *member) {
	t.Helper()
	eventually(t, 20*time.Second, "clean host after "+m.name, func() error {
		var left []string
		for _, pattern := range []string{cgroup.DefaultRoot + "/joule/", cgroup.DefaultRoot + "/*/joule/"} {
			found, err := filepath.Glob(pattern + m.container)
			if err != nil {
				return err
			}
			left = append(left, found...)
		}
		for _, pid := range processes(t, m.container) {
			left = append(left, fmt.Sprintf("process %d", pid))
		}
		mounts, err := os.ReadFile("/proc/self/mountinfo")
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(mounts)) {
			if strings.Contains(line, m.container) {
				left = append(left, line)
			}
		}
		if path := "/run/netns/" + m.alloc; exists(path) && f.nomadFrom(t, 11) { // see namespaceGone
			left = append(left, path)
		}
		if len(left) > 0 {
			return fmt.Errorf("left: %q", left)
		}
		return nil
	})
}
