package e2e

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/hostapi"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/tools/longtest"
)

var leakTasks = flag.Int("leak-tasks", longtest.Size(100, 500), "how many tasks TestTasksLeakNothing starts and stops")

// holdings is what the processes and the file system of a host hold.
type holdings struct {
	hostdFiles, pluginFiles int
	hostdGoroutines         int
	pluginThreads           int
	cgroups, mounts, shims  int
	tasks                   int // known to hostd
	taskDirs, containers    int // on disk
	dataFiles               int
}

func (f *fixture) holdings(t *testing.T, h *devcluster.Host) (v holdings, err error) {
	info, err := h.Hostd().Host(t.Context())
	if err != nil {
		return v, err
	}
	plugin := pluginPid(t, h)
	list := func(pattern string) []string {
		found, globErr := filepath.Glob(pattern)
		err = errors.Join(err, globErr)
		return found
	}
	v.hostdFiles, v.hostdGoroutines, v.tasks = len(list(fmt.Sprintf("/proc/%d/fd/*", info.Pid))), info.Goroutines, info.Tasks
	v.pluginFiles, v.pluginThreads = len(list(fmt.Sprintf("/proc/%d/fd/*", plugin))), len(list(fmt.Sprintf("/proc/%d/task/*", plugin)))
	v.taskDirs = len(list(filepath.Join(h.DataDir(), "tasks", "*")))
	v.containers = len(list(filepath.Join(h.DataDir(), "runtime", "*", "*")))
	v.shims = len(shims(t, h))

	// Other hosts of this machine have their cgroups below the same parent, and the
	// mounts of tasks' roots beside ours: ours are named by what ever ran here.
	r, listErr := f.cluster.API.ListLeases(t.Context(), &joulev1.ListLeasesRequest{Host: h.Name, PageSize: 10000})
	if listErr != nil {
		return v, listErr
	}
	// The pay check runs once a minute. It then writes three files of its own, and may keep the receipt of an earlier test's lease.
	receipts := filepath.Join(h.DataDir(), "receipts")
	unrelated := map[string]bool{}
	for _, name := range []string{"state.json", "cluster.policy", "checkpoint"} {
		unrelated[filepath.Join(receipts, name)] = true
	}
	ours := map[string]bool{}
	for _, l := range r.Leases {
		ours[hostapi.ContainerID(l.AllocId+"/"+l.Task+"/"+l.Invocation)] = true
		if !strings.HasPrefix(l.Job, strings.ToLower(t.Name())) {
			unrelated[filepath.Join(receipts, fmt.Sprintf("L%d.receipt", l.Id))] = true
		}
	}
	for _, group := range append(list(cgroup.DefaultRoot+"/joule/*"), list(cgroup.DefaultRoot+"/*/joule/*")...) {
		if ours[filepath.Base(group)] {
			v.cgroups++
		}
	}
	mounts, readErr := os.ReadFile("/proc/self/mountinfo")
	for line := range strings.Lines(string(mounts)) {
		at := strings.Fields(line)[4]
		if strings.HasPrefix(at, h.DataDir()+"/") || slices.ContainsFunc(strings.Split(at, "/"), func(dir string) bool { return ours[dir] }) {
			v.mounts++
		}
	}
	walkErr := filepath.WalkDir(h.DataDir(), func(path string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !unrelated[path] {
			v.dataFiles++
		}
		return nil
	})
	return v, errors.Join(err, readErr, walkErr)
}

// Tasks that are started and end, and tasks with an image that are started and
// stopped, leave nothing: no open file, no goroutine, no cgroup, no mount, no
// process, no file.
func TestTasksLeakNothing(t *testing.T) {
	f := busyCluster.take(t)
	h := f.cluster.Hosts[0]
	const round = 20
	// run has n tasks and waits until count says that all are where they should be.
	run := func(n int, spec task, where string, count func(api.TaskGroupSummary) int) (stop func()) {
		spec.mutate = func(j *api.Job) { j.TaskGroups[0].Count = pointer(n) }
		job, _ := f.submit(t, spec)
		eventually(t, 120*time.Second, fmt.Sprintf("%d %s tasks", n, where), func() error {
			s, _, err := f.cluster.NomadAPI.Jobs().Summary(job, &api.QueryOptions{Namespace: "acme"})
			if err == nil && count(s.Summary["main"]) != n {
				err = fmt.Errorf("%+v", s.Summary["main"])
			}
			return err
		})
		return func() {
			if _, _, err := f.cluster.NomadAPI.Jobs().Deregister(job, true, &api.WriteOptions{Namespace: "acme"}); err != nil {
				t.Fatal(err)
			}
		}
	}
	both := func(n int) {
		stop := run(n/2, f.asleep(t, 10*time.Minute), "running", func(s api.TaskGroupSummary) int { return s.Running })
		run(n-n/2, task{command: "/bin/true"}, "complete", func(s api.TaskGroupSummary) int { return s.Complete })()
		stop()
	}
	settled := func(want *holdings) (got holdings) {
		eventually(t, 60*time.Second, "settled host", func() (err error) {
			if err := f.cluster.NomadAPI.System().GarbageCollect(); err != nil {
				return err
			}
			if got, err = f.holdings(t, h); err != nil {
				return err
			}
			if got.tasks+got.taskDirs+got.containers+got.shims+got.cgroups+got.mounts > 0 {
				return fmt.Errorf("still there: %+v", got)
			}
			if want == nil {
				return nil
			}
			// Connections come and go, threads stay: a little more is no leak.
			const slack = 8
			if got.hostdFiles > want.hostdFiles+slack || got.hostdGoroutines > want.hostdGoroutines+slack || got.pluginFiles > want.pluginFiles+slack ||
				got.pluginThreads > want.pluginThreads+slack || got.dataFiles > want.dataFiles {
				return fmt.Errorf("got %+v, before %+v", got, *want)
			}
			return nil
		})
		return got
	}
	both(round) // what is made once is made
	before := settled(nil)
	for left := *leakTasks; left > 0; left -= round {
		both(min(round, left))
	}
	after := settled(&before)
	t.Logf("before %+v", before)
	t.Logf("after  %+v", after)
}
