package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A pause moves a pool's slot and a plain job to the other host. After it, work comes back.
func TestOwnerPauses(t *testing.T) {
	f := poolCluster.take(t)
	for _, h := range f.cluster.Hosts {
		f.takesWork(t, h)
	}
	pool, _ := f.submit(t, task{kind: "service", command: "/bin/sleep", args: []string{"600"},
		config: map[string]any{"pool": []map[string]any{{"active": 1}}}, mutate: func(j *api.Job) {
			j.Constraints = []*api.Constraint{api.NewConstraint("", "distinct_hosts", "true")}
			j.TaskGroups[0].Count = new(2)
			j.Update = &api.UpdateStrategy{MaxParallel: new(0)}
		}})
	holder := f.whole(t, pool, "").Members[0]
	host := f.cluster.Hosts[slices.IndexFunc(f.cluster.Hosts, func(h *devcluster.Host) bool { return h.Name == holder.Host })]
	nodes, _, err := f.cluster.NomadAPI.Nodes().List(&api.QueryOptions{Filter: fmt.Sprintf("Name != %q", host.Name)})
	succeed(t, err)
	openOthers := func(eligible bool) {
		for _, n := range nodes {
			_, err := f.cluster.NomadAPI.Nodes().ToggleEligibility(n.ID, eligible, nil)
			succeed(t, err)
		}
	}
	openOthers(false)
	defer openOthers(true)
	plain, first := f.submit(t, task{command: "/bin/sleep", args: []string{"600"}, mutate: func(j *api.Job) { j.Constraints = nil }})
	openOthers(true)
	f.running(t, first)
	joule := func(args ...string) {
		if out, err := exec.CommandContext(t.Context(), f.programs.Joule, append(args, "--config", host.ConfigFile())...).CombinedOutput(); err != nil {
			t.Errorf("joule %s: %v: %s", args, err, out)
		}
	}

	began := time.Now()
	until := began.Add(3 * time.Hour).Format("15:04")
	defer joule("resume")
	joule("pause", "--until", until)
	f.eligible(t, host, api.NodeSchedulingIneligible)
	f.madeWay(t, pool, holder)
	f.closed(t, first)
	t.Logf("the machine was free after %v", time.Since(began))
	eventually(t, time.Minute, "a replacement, though the job allows no reschedule", func() error {
		allocs, _, err := f.cluster.NomadAPI.Jobs().Allocations(plain, false, &api.QueryOptions{Namespace: "acme"})
		if err == nil && !slices.ContainsFunc(allocs, func(a *api.AllocationListStub) bool {
			return a.ID != first && a.ClientStatus == api.AllocClientStatusRunning
		}) {
			err = fmt.Errorf("none of %d allocations", len(allocs))
		}
		return err
	})
	eventually(t, time.Minute, "an idle host", func() error {
		r, err := f.cluster.API.InspectHosts(t.Context(), &joulev1.InspectHostsRequest{Host: host.Name})
		if err != nil {
			return err
		}
		if c := r.Hosts[0].Condition; c.Severity != joulev1.Severity_SEVERITY_IDLE || !strings.HasPrefix(c.Summary, "paused until "+until) {
			return fmt.Errorf("it is %v", c)
		}
		return nil
	})

	joule("resume")
	f.takesWork(t, host)
	f.whole(t, pool, holder.Allocation)
}
