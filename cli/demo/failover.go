package demo

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/jobs"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// ServerWarmUp is how long a demo waits after the servers' start before it makes a host
// fail. Servers move no slot while the list of servers is new.
const ServerWarmUp = 12 * time.Second

// Failover is failover in bill.json: how the service went on when its host died.
type Failover struct {
	GapMs     float64 `json:"gap_ms"`     // without an answer, as a user saw it
	FirstMs   float64 `json:"first_ms"`   // from the host's death to the standby's first instruction
	PaidMs    uint64  `json:"paid_ms"`    // of the slot's time, by all leases together
	ElapsedMs float64 `json:"elapsed_ms"` // from the first of them to the end
	PaidTwice uint64  `json:"paid_twice_ms"`
}

// failover runs the demo's service, kills the host that runs it, and shows how the standby
// took over.
func (d *Scenario) failover(ctx context.Context) (*Failover, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := d.RunService(ctx, d.program); err != nil {
		return nil, err
	}
	if err := d.WaitForPool(ctx, 1, 1); err != nil {
		return nil, err
	}
	d.awaitHolder(ctx, d.Cluster.Hosts[0].Name) // the cheaper host, to which the slot would otherwise move at any moment
	if err := d.joule(ctx, "pool", "status", "service.web"); err != nil {
		return nil, err
	}
	addrs, err := d.taskAddresses(ctx)
	if err != nil {
		return nil, err
	}
	p := probe(ctx, addrs)
	defer p.Stop()
	Sleep(ctx, max(time.Until(d.ServersStarted.Add(ServerWarmUp)), 500*time.Millisecond))
	serving, err := p.awaitAnswer(ctx)
	if err != nil {
		return nil, err
	}
	host, err := d.HostOf(ctx, serving.AllocID)
	if err != nil {
		return nil, err
	}
	d.awaitCharge(ctx, serving.AllocID)
	Printf(d.Stdout, "$ # the host that runs the service loses its power\n")
	died := time.Now()
	if err := host.PowerOff(); err != nil {
		return nil, err
	}
	var before, after timedAnswer
	for ok := false; !ok; before, after, ok = p.gap(serving.AllocID) {
		Sleep(ctx, 5*time.Millisecond)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("the standby doesn't answer: %w; see %s", ctx.Err(), filepath.Join(d.Out, "logs"))
		}
	}
	f := &Failover{GapMs: Ms(after.at.Sub(before.at)), FirstMs: Ms(time.UnixMicro(after.WokeUs).Sub(died))}
	move, err := d.LastMove(ctx)
	if err != nil {
		return nil, err
	}
	d.printTimeline(died, move, &after)
	Printf(d.Stdout, "without an answer for a user: %.0f ms\n\n", f.GapMs)
	Sleep(ctx, time.Second) // to have something to bill
	if err := d.Command(ctx, "nomad", "job", "stop", "-detach", "-namespace", "acme", "service"); err != nil {
		return nil, err
	}
	return f, d.checkPaidOnce(ctx, f)
}

// RunService submits the service's job with values for its variables. addr is that of
// ServeProgram.
func (d *Scenario) RunService(ctx context.Context, addr string, vars ...string) error {
	job, err := jobs.Write(jobs.ServiceFile, d.jobDir())
	if err != nil {
		return err
	}
	args := []string{"job", "run", "-detach", "-var", "program=" + ProgramURL(addr)}
	for _, v := range vars {
		args = append(args, "-var", v)
	}
	return d.Command(ctx, "nomad", append(args, job)...)
}

// Sleep waits for d, or until ctx ends.
func Sleep(ctx context.Context, d time.Duration) { sleep.For(ctx, d) }

// Ms converts a duration to milliseconds.
func Ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// WaitForPool waits until the service's pool has so many slots held and standbys ready.
func (d *Scenario) WaitForPool(ctx context.Context, held, ready uint32) error {
	for {
		r, err := d.Cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: "service"})
		if err == nil && r.Pool.Held == held && r.Pool.Ready == ready {
			return nil
		}
		if err := errors.Join(ctx.Err(), d.failedAllocation(ctx)); err != nil {
			return fmt.Errorf("the service's pool isn't ready: %w; it is %v", err, r.GetPool())
		}
		Sleep(ctx, 50*time.Millisecond)
	}
}

// Allocations returns the service's allocations that Nomad wants running.
func (d *Scenario) Allocations(ctx context.Context) ([]*api.Allocation, error) {
	q := (&api.QueryOptions{Namespace: "acme"}).WithContext(ctx)
	list, _, err := d.Cluster.NomadAPI.Jobs().Allocations("service", false, q)
	if err != nil {
		return nil, err
	}
	var out []*api.Allocation
	for _, a := range list {
		if a.DesiredStatus != api.AllocDesiredStatusRun {
			continue
		}
		full, _, err := d.Cluster.NomadAPI.Allocations().Info(a.ID, q)
		if err != nil {
			return nil, err
		}
		out = append(out, full)
	}
	return out, nil
}

// taskAddresses returns where the service's tasks listen.
func (d *Scenario) taskAddresses(ctx context.Context) (addrs []string, err error) {
	allocs, err := d.Allocations(ctx)
	for _, a := range allocs {
		for _, p := range a.AllocatedResources.Shared.Ports {
			addrs = append(addrs, fmt.Sprintf("127.0.0.1:%d", p.Value))
		}
	}
	return addrs, err
}

// HostOf returns the host on which an allocation runs.
func (d *Scenario) HostOf(ctx context.Context, alloc string) (*devcluster.Host, error) {
	allocs, err := d.Allocations(ctx)
	if err != nil {
		return nil, err
	}
	for _, a := range allocs {
		for _, h := range d.Cluster.Hosts {
			if a.ID == alloc && a.NodeName == h.Name {
				return h, nil
			}
		}
	}
	return nil, fmt.Errorf("no host has allocation %q, which answers", alloc)
}

// LastMove returns the latest move of the service's slots, once its new holder runs.
func (d *Scenario) LastMove(ctx context.Context) (*joulev1.SlotMove, error) {
	for {
		r, err := d.Cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: "service"})
		if err != nil {
			return nil, err
		}
		if n := len(r.Moves); n > 0 && r.Moves[n-1].RunsUs != 0 {
			return r.Moves[n-1], nil
		}
		Sleep(ctx, 20*time.Millisecond)
		if ctx.Err() != nil {
			return nil, fmt.Errorf("no server says how the slot moved: %w", ctx.Err())
		}
	}
}

// printTimeline prints the steps of a failover, in ms from the host's death.
func (d *Scenario) printTimeline(died time.Time, m *joulev1.SlotMove, first *timedAnswer) {
	Printf(d.Stdout, "\nwhat happened, in ms from then on (why: %s, fault: %s):\n", m.Why, m.Fault)
	for _, step := range []struct {
		what string
		at   time.Time
	}{
		{"last heartbeat of the host", time.UnixMicro(m.LastBeatUs)},
		{"it is suspected", time.UnixMicro(m.SuspectedUs)},
		{"its slot is suspended: committed", time.UnixMicro(m.SuspendedUs)},
		{"a majority has proven its silence", time.UnixMicro(m.SilentUs)},
		{"the standby has the slot: committed", time.UnixMicro(m.ActivatedUs)},
		{"first instruction of the standby", time.UnixMicro(first.WokeUs)},
		{"first answer to a user", first.at},
	} {
		Printf(d.Stdout, "  %8.1f  %s\n", Ms(step.at.Sub(died)), step.what)
	}
}

// checkPaidOnce checks that no part of the slot's time was paid twice.
func (d *Scenario) checkPaidOnce(ctx context.Context, f *Failover) error {
	for {
		r, err := d.Cluster.API.ListLeases(ctx, &joulev1.ListLeasesRequest{Customer: "acme"})
		if err != nil {
			return err
		}
		f.PaidMs = 0
		open := 0
		first, last := int64(math.MaxInt64), int64(0) // a stopped task is paid until it ends, which may be long after the command
		for _, l := range r.Leases {
			if l.Job != "service" {
				continue
			}
			f.PaidMs += l.Billed.WallMs
			first, last = min(first, l.OpenedUnixMs), max(last, l.ClosedUnixMs)
			if l.State != "closed" {
				open++
			}
		}
		if open <= 1 { // the dead host's: it ends once Nomad has given it up, too
			f.ElapsedMs = float64(last - first)
			break
		}
		Sleep(ctx, 50*time.Millisecond)
		if ctx.Err() != nil {
			return fmt.Errorf("%d leases of the service are open: %w", open, ctx.Err())
		}
	}
	if over := float64(f.PaidMs) - f.ElapsedMs; over > 0 {
		f.PaidTwice = uint64(over)
		return fmt.Errorf("the slot was paid for %d ms in %.0f", f.PaidMs, f.ElapsedMs)
	}
	Printf(d.Stdout, "the slot's time is paid once: %d ms to both suppliers together, of %.0f ms\n\n", f.PaidMs, f.ElapsedMs)
	return nil
}

// awaitHolder waits until a host holds the service's slot, and the standby is ready.
func (d *Scenario) awaitHolder(ctx context.Context, host string) {
	holds := func(m *joulev1.PoolMember) bool { return m.Host == host && m.State == "active" }
	for ctx.Err() == nil {
		r, err := d.Cluster.API.GetPool(ctx, &joulev1.GetPoolRequest{Job: "service"})
		if err == nil && r.Pool.Ready == 1 && slices.ContainsFunc(r.Members, holds) {
			return
		}
		Sleep(ctx, 50*time.Millisecond)
	}
}
