package pooltorture

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/demo"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/tools/pooltorture/check"
)

const (
	customer   = "acme"
	volume     = "beats"
	beaterName = "beater"
)

var (
	pools    = []check.Pool{{Name: "single", Active: 1, Strict: true}, {Name: "pair", Active: 2}}
	standbys = 2 // of each
)

// submit has Nomad run a pool's tasks.
func (r *run) submit(ctx context.Context, p check.Pool) error {
	fence := "continue"
	if p.Strict {
		fence = "strict"
	}
	ready := "127.0.0.1:${NOMAD_PORT_ready}"
	task := api.NewTask("beat", "joule").Require(&api.Resources{CPU: new(100), MemoryMB: new(64)}).
		SetConfig("command", "/"+volume+"/"+beaterName).
		SetConfig("args", []string{"-dir", "/" + volume, "-pool", p.Name, "-host", "${node.unique.name}", "-alloc", "${NOMAD_ALLOC_ID}", "-ready", ready}).
		SetConfig("pool", []map[string]any{{"active": p.Active, "fence": fence, "ready_http": "http://" + ready + "/"}})
	task.LogConfig = &api.LogConfig{MaxFiles: new(1), MaxFileSizeMB: new(1)}
	task.VolumeMounts = []*api.VolumeMount{{Volume: new(volume), Destination: new("/" + volume)}}
	group := api.NewTaskGroup("main", p.Active+standbys).AddTask(task).Constrain(api.NewConstraint("", "distinct_hosts", "true"))
	group.Networks = []*api.NetworkResource{{DynamicPorts: []api.Port{{Label: "ready"}}}}
	group.Volumes = map[string]*api.VolumeRequest{volume: {Name: volume, Type: "host", Source: volume}}
	group.EphemeralDisk = &api.EphemeralDisk{SizeMB: new(10)}
	group.Update = &api.UpdateStrategy{HealthCheck: new("task_states")}
	// A task that ends is restarted quickly, and becomes a standby.
	group.RestartPolicy = &api.RestartPolicy{Attempts: new(1000), Interval: new(time.Hour), Delay: new(time.Second), Mode: new("delay")}
	group.ReschedulePolicy = &api.ReschedulePolicy{Delay: new(5 * time.Second), DelayFunction: new("constant"), Unlimited: new(true)}
	job := api.NewServiceJob(p.Name, p.Name, "global", 50).AddTaskGroup(group)
	job.Namespace = new(customer)
	_, _, err := r.cluster.NomadAPI.Jobs().Register(job, (&api.WriteOptions{Namespace: customer}).WithContext(ctx))
	return err
}

// pool returns a pool's state from the first server that answers.
func (r *run) pool(ctx context.Context, name string) (resp *joulev1.GetPoolResponse, err error) {
	for _, s := range r.cluster.Servers {
		askCtx, cancel := context.WithTimeout(ctx, time.Second)
		resp, err = s.API.GetPool(askCtx, &joulev1.GetPoolRequest{Customer: customer, Job: name})
		cancel()
		if err == nil {
			return resp, nil
		}
	}
	return nil, err
}

// awaitPools waits until all slots are held and all standbys are ready.
func (r *run) awaitPools(ctx context.Context) error {
	for _, p := range pools {
		for {
			resp, err := r.pool(ctx, p.Name)
			if err == nil && int(resp.Pool.Held) == p.Active && int(resp.Pool.Ready) == standbys {
				break
			}
			demo.Sleep(ctx, 200*time.Millisecond)
			if ctx.Err() != nil {
				return fmt.Errorf("pool %s isn't whole: %w; %s%s", p.Name, errors.Join(ctx.Err(), err), members(resp), r.allocations(p.Name))
			}
		}
	}
	return nil
}

func (r *run) awaitPoolsWithin(ctx context.Context, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return r.awaitPools(ctx)
}

func members(resp *joulev1.GetPoolResponse) string {
	var b strings.Builder
	for _, m := range resp.GetMembers() {
		fmt.Fprintf(&b, "\n  L%d on %s: %s, slot %d, epoch %d, heard %d ms ago", m.LeaseId, m.Host, m.State, m.Slot, m.Epoch, m.HeardMs)
	}
	return b.String()
}

// allocations lists a job's allocations as Nomad sees them, with the last event of each.
func (r *run) allocations(job string) string {
	list, _, err := r.cluster.NomadAPI.Jobs().Allocations(job, false, &api.QueryOptions{Namespace: customer})
	if err != nil {
		return "\n  " + err.Error()
	}
	var b strings.Builder
	for _, a := range list {
		if a.DesiredStatus != api.AllocDesiredStatusRun {
			continue
		}
		last := ""
		for _, t := range a.TaskStates {
			if n := len(t.Events); n > 0 {
				last = t.Events[n-1].Type + ": " + t.Events[n-1].DisplayMessage
			}
		}
		fmt.Fprintf(&b, "\n  allocation %.8s on %s: %s; %s", a.ID, a.NodeName, a.ClientStatus, last)
	}
	return b.String()
}

// moves describes the slots that have moved since its last call.
func (r *run) moves(ctx context.Context) string {
	var all []string
	for _, p := range pools {
		resp, err := r.pool(ctx, p.Name)
		if err != nil {
			return "no server says what has moved"
		}
		hosts := map[uint64]string{}
		for _, m := range resp.Members {
			hosts[m.LeaseId] = m.Host
		}
		for _, m := range resp.Moves {
			key := fmt.Sprint(p.Name, m.Epoch)
			r.mu.Lock()
			seen := r.logged[key]
			r.logged[key] = true
			r.mu.Unlock()
			if seen {
				continue
			}
			all = append(all, fmt.Sprintf("%s slot %d: %s → %s (%s)", p.Name, m.Slot, hostOfLease(hosts, m.FromLease), hostOfLease(hosts, m.ToLease), m.Why))
		}
	}
	if len(all) == 0 {
		return "no slot moved"
	}
	return strings.Join(all, ", ")
}

func hostOfLease(hosts map[uint64]string, lease uint64) string {
	if h := hosts[lease]; h != "" {
		return h
	}
	if lease == 0 {
		return "nobody"
	}
	return fmt.Sprint("L", lease)
}
