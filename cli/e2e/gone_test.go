package e2e

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
)

// replacedWithin is below the 20 s and more after which Nomad gives a node up by
// itself: up to ten seconds of silence, and what it takes to start a task.
const replacedWithin = 16 * time.Second

// A host that the servers don't hear is gone in seconds: Nomad runs its task on the
// other one. That goes for a machine that died, and for one that lives without its
// hostd; such a node comes back to Nomad, and is given nothing. Once the host is heard
// again it has stopped what it ran, is paid for it, and gets work as before.
func TestSilentHostIsReplaced(t *testing.T) {
	besideOthers(t)
	hosts := devcluster.TwoHosts()
	hosts[1].Direct = true // only such a host reaches Nomad without its hostd
	f := ownCluster(t, devcluster.Config{Hosts: hosts})
	for name, tt := range map[string]struct {
		host  int
		lives bool
	}{"machine": {0, false}, "hostd": {1, true}} {
		t.Run(name, func(t *testing.T) {
			// A server gives a host that was silent before more time; one that has begun anew
			// knows of none.
			if err := f.cluster.RestartServer(t.Context()); err != nil {
				t.Fatal(err)
			}
			h := f.cluster.Hosts[tt.host]
			f.takesWork(t, h)
			job, first := f.submit(t, task{kind: "service", command: "/bin/sleep", args: []string{"600"}, mutate: func(j *api.Job) {
				j.Constraints = nil
				j.Affinities = []*api.Affinity{api.NewAffinity("${attr.driver.joule.host}", "=", h.Name, 100)}
			}})
			lease := f.running(t, first)
			if lease.Host != h.Name {
				t.Fatalf("the task runs on %s, want %s", lease.Host, h.Name)
			}
			hostd := hostdPid(t, h)
			stopped := []int{hostd}
			if !tt.lives {
				stopped = append(stopped, h.Agent.Family()...)
			}
			// A program that hostd runs may have ended since Family listed it.
			signalAll := func(sig syscall.Signal) {
				for _, pid := range stopped {
					if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
						t.Error(err)
					}
				}
			}
			resume := func() {
				signalAll(syscall.SIGCONT)
				stopped = nil
			}
			defer resume()
			kill(t, hostd, syscall.SIGSTOP)
			signalAll(syscall.SIGSTOP)
			silent := time.Now()
			second := f.replacement(t, job, first)
			if l := f.running(t, second); l.Host == h.Name {
				t.Errorf("the task runs on %s again", l.Host)
			}
			t.Logf("the task runs elsewhere %s after its host fell silent", time.Since(silent).Round(time.Millisecond))
			if tt.lives {
				f.eligible(t, h, api.NodeSchedulingIneligible)
			}
			resume()
			if l := f.closed(t, first); l.Id != lease.Id || l.Reason != "finished" {
				t.Errorf("got lease L%d closed for %s, want L%d finished", l.Id, l.Reason, lease.Id)
			}
			f.takesWork(t, h)
		})
	}
}

// replacement waits for the allocation that Nomad places instead of another.
func (f *fixture) replacement(t *testing.T, job, old string) (alloc string) {
	t.Helper()
	eventually(t, replacedWithin, "replacement", func() error {
		allocs, _, err := f.cluster.NomadAPI.Jobs().Allocations(job, false, &api.QueryOptions{Namespace: "acme"})
		for _, a := range allocs {
			if a.ID != old {
				alloc = a.ID
				return nil
			}
		}
		return errors.Join(fmt.Errorf("%d allocations", len(allocs)), err)
	})
	return alloc
}

// takesWork waits until Nomad may place tasks on the host.
func (f *fixture) takesWork(t *testing.T, h *devcluster.Host) {
	t.Helper()
	if err := f.cluster.WaitHost(t.Context(), h); err != nil {
		t.Fatal(err)
	}
	f.eligible(t, h, api.NodeSchedulingEligible)
}

// eligible waits until the host's node is there with that eligibility.
func (f *fixture) eligible(t *testing.T, h *devcluster.Host, want string) {
	t.Helper()
	eventually(t, nomadWait, want+" node", func() error {
		nodes, _, err := f.cluster.NomadAPI.Nodes().List(nil)
		if err != nil {
			return err
		}
		for _, n := range nodes {
			if n.Name == h.Name && n.Status == api.NodeStatusReady && n.SchedulingEligibility == want {
				return nil
			}
		}
		return errors.New("there is none")
	})
}

// A host's line is down until its node is purged. Though Nomad has ACLs, the node comes back by
// itself, and the task that was replaced meanwhile ends.
func TestPurgedHostReturns(t *testing.T) {
	hosts := devcluster.TwoHosts()
	hosts[1].OwnNetwork = true
	besideOthers(t)
	f := ownCluster(t, devcluster.Config{Hosts: hosts})
	h := f.cluster.Hosts[1]
	job, first := f.submit(t, task{kind: "service", command: "/bin/sleep", args: []string{"600"}, mutate: func(j *api.Job) {
		j.Constraints = nil
		j.Affinities = []*api.Affinity{api.NewAffinity("${attr.driver.joule.host}", "=", h.Name, 100)}
	}})
	f.running(t, first)
	time.Sleep(16 * time.Second) // the registrations of its start are over: they would bring it back, too
	h.Link.Set(false, false)
	f.running(t, f.replacement(t, job, first))
	h.Link.Set(true, true)
	back := time.Now()
	f.takesWork(t, h)
	t.Logf("it takes work %s after its line came back", time.Since(back).Round(time.Second))
	f.closed(t, first)
	t.Logf("its old task has ended after %s", time.Since(back).Round(time.Second))
}

// A host with a run and a service is unreachable for longer than it takes to replace the service. No other host
// suits the run, which goes on in its first attempt.
func TestR7_ARunOutlastsAnOutage(t *testing.T) {
	besideOthers(t)
	f := ownCluster(t, devcluster.Config{Hosts: devcluster.TwoHosts()})
	h := f.cluster.Hosts[0]
	runJob, run := f.submit(t, task{host: h.Name, command: "/bin/sleep", args: []string{"600"}})
	job, first := f.submit(t, task{kind: "service", direct: true, command: "/bin/sleep", args: []string{"600"}, mutate: func(j *api.Job) {
		j.Constraints = nil
		j.Affinities = []*api.Affinity{api.NewAffinity("${attr.driver.joule.host}", "=", h.Name, 100)}
	}})
	lease := f.running(t, run)
	if got := f.running(t, first).Host; got != h.Name {
		t.Fatalf("the service runs on %s, want %s", got, h.Name)
	}

	hostd := hostdPid(t, h)
	resume := sync.OnceFunc(func() { kill(t, hostd, syscall.SIGCONT) })
	defer resume()
	kill(t, hostd, syscall.SIGSTOP)
	silent := time.Now()
	f.running(t, f.replacement(t, job, first))
	t.Logf("the service runs elsewhere %s after its host fell silent", time.Since(silent).Round(time.Millisecond))
	resume()

	f.takesWork(t, h)
	f.closed(t, first)
	if newest := f.newestOfRun(t, runJob); newest.ID != run || newest.DesiredStatus != api.AllocDesiredStatusRun {
		t.Fatalf("the run's newest allocation is %s, which is to %s; want %s to run", newest.ID, newest.DesiredStatus, run)
	}
	if now := f.running(t, run); now.Id != lease.Id || now.State != lease.State {
		t.Errorf("the run has lease L%d, which is %s; want L%d", now.Id, now.State, lease.Id)
	}
	sinceOutage := uint64(time.Since(silent).Milliseconds())
	eventually(t, time.Minute, "pay for the time of the outage", func() error {
		if now := f.running(t, run); now.Billed.GetWallMs() < sinceOutage || now.Refused.GetWallMs() > 0 {
			return fmt.Errorf("%v is billed, and %v is refused", now.Billed, now.Refused)
		}
		return nil
	})
}
