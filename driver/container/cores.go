package container

import (
	"context"
	"time"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
)

// Nomad reserves cores for tasks that ask for them, under any driver. It keeps the
// remaining cores in a cgroup, which it updates as such tasks come and go. Our tasks
// without reserved cores follow that cgroup.

// coresEvery is how often the shared cores are read. Nomad's Docker driver uses the same
// interval.
const coresEvery = 3 * time.Second

// initialCores returns the cores that a task starts on; "" means all.
func initialCores(host *cgroup.Host, req *hostapi.StartRequest) (string, error) {
	if req.Cores != "" {
		return req.Cores, host.CheckCores(req.Cores)
	}
	if req.SharedCores == "" {
		return "", nil
	}
	// Unreadable or unusable shared cores don't keep a task from running.
	left, err := cgroup.Cores(req.SharedCores)
	if err != nil || host.CheckCores(left) != nil {
		return "", nil
	}
	return left, nil
}

// watchCores keeps tasks without reserved cores on Nomad's shared cores, until ctx ends.
func watchCores(ctx context.Context, running func() []*Running) {
	for machine.Sleep(ctx, coresEvery) {
		left := map[string]string{} // by cgroup: as a rule there is one
		for _, t := range running() {
			if t.Request.Cores != "" || t.Request.SharedCores == "" {
				continue // it has reserved cores, or Nomad named no cgroup
			}
			cores, ok := left[t.Request.SharedCores]
			if !ok {
				cores, _ = cgroup.Cores(t.Request.SharedCores) // "": nothing changes
				left[t.Request.SharedCores] = cores
			}
			t.updateCores(cores)
		}
	}
}

// updateCores moves a task to the current shared cores if they have changed.
func (t *Running) updateCores(left string) {
	if left == "" || left == t.cores || t.ended() {
		return
	}
	t.cores = left
	if err := t.Proc.SetCores(left); err != nil && !t.ended() {
		t.Log.Warn("the task may use cores that are reserved for others", "cores", left, "error", err)
	}
}
