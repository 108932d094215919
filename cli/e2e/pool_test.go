package e2e

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Planned work takes no slot's holder away before another runs, and is nobody's fault: its
// host is drained, and its job gets a new version.
func TestPoolThroughPlannedWork(t *testing.T) {
	f := poolCluster.take(t)
	for _, h := range f.cluster.Hosts {
		f.takesWork(t, h)
	}
	var version *api.Job
	job, _ := f.submit(t, task{kind: "service", command: "/bin/sleep", args: []string{"600"},
		config: map[string]any{"pool": []map[string]any{{"active": 1}}}, mutate: func(j *api.Job) {
			j.Constraints = []*api.Constraint{api.NewConstraint("", "distinct_hosts", "true")}
			j.TaskGroups[0].Count = pointer(2)
			j.Update = &api.UpdateStrategy{MaxParallel: pointer(1), HealthCheck: pointer("task_states"), MinHealthyTime: pointer(time.Second)}
			version = j
		}})
	before := f.whole(t, job, "")
	holder := before.Members[0]

	if _, err := f.cluster.API.DrainHost(t.Context(), &joulev1.DrainHostRequest{Host: holder.Host}); err != nil {
		t.Fatal(err)
	}
	undrain := func() {
		if _, err := f.cluster.API.DrainHost(t.Context(), &joulev1.DrainHostRequest{Host: holder.Host, Cancel: true}); err != nil {
			t.Error(err)
		}
	}
	defer undrain()
	f.madeWay(t, job, holder)
	undrain() // the one that was stopped finds a place again
	holder = f.whole(t, job, "").Members[0]

	version.TaskGroups[0].Tasks[0].Env = map[string]string{"VERSION": "2"}
	if _, _, err := f.cluster.NomadAPI.Jobs().Register(version, &api.WriteOptions{Namespace: "acme"}); err != nil {
		t.Fatal(err)
	}
	f.madeWay(t, job, holder)
	f.whole(t, job, holder.Allocation)
}

// whole waits until a job's pool has its slot held and a standby ready, without an
// allocation that is to be replaced, and stays so: whoever holds a slot before it is ready
// may have been asked for it. The holder comes first.
func (f *fixture) whole(t *testing.T, job, replaced string) (r *joulev1.GetPoolResponse) {
	t.Helper()
	var epoch uint32
	var since time.Time
	eventually(t, time.Minute, "whole pool", func() (err error) {
		if r, err = f.cluster.API.GetPool(t.Context(), &joulev1.GetPoolRequest{Job: job}); err != nil {
			return err
		}
		m := r.Members
		if len(m) != 2 || m[0].State != "active" || m[1].State != "standing by" || m[0].Allocation == replaced || m[1].Allocation == replaced {
			epoch = 0
			return fmt.Errorf("it has %v", m)
		}
		if m[0].Epoch != epoch {
			epoch, since = m[0].Epoch, time.Now()
		}
		if time.Since(since) < 300*time.Millisecond {
			return errors.New("it has just become so")
		}
		return nil
	})
	return r
}

// madeWay waits until a holder has ended, and checks that another ran before that.
func (f *fixture) madeWay(t *testing.T, job string, holder *joulev1.PoolMember) {
	t.Helper()
	ended := f.closed(t, holder.Allocation)
	r, err := f.cluster.API.GetPool(t.Context(), &joulev1.GetPoolRequest{Job: job})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range slices.Backward(r.Moves) { // it may have held the slot before, too
		if m.FromLease != holder.LeaseId {
			continue
		}
		if m.Why != "leaving" || m.Fault != "none" {
			t.Errorf("the slot moved for %q, fault %q, want leaving, none", m.Why, m.Fault)
		}
		if m.RunsUs == 0 || m.RunsUs/1000 > ended.ClosedUnixMs {
			t.Errorf("another ran at %d ms, and the old holder had ended at %d ms already", m.RunsUs/1000, ended.ClosedUnixMs)
		}
		return
	}
	t.Errorf("the slot of lease L%d was given to nobody: %v", holder.LeaseId, r.Moves)
}
