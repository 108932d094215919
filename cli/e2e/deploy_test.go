package e2e

import (
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const successful, failed = api.DeploymentStatusSuccessful, api.DeploymentStatusFailed

// D1, D2, D3, S4, S5, W5, W9: services in use, with real Nomad, hosts and gateway. The cases
// mostly wait, so they run side by side. Together they need both cores, so no other test runs beside them.
func TestServicesInDailyLife(t *testing.T) {
	f := ownCluster(t, devcluster.Config{Hosts: patientHosts(), GatewayDomain: gatewayDomain})
	image := f.appImage(t)
	var wg sync.WaitGroup
	for name, test := range map[string]func(*app){
		"never ready":            neverReady,
		"dies at its start":      diesAtItsStart,
		"overlapping versions":   overlappingVersions,
		"only task":              onlyTask,
		"finishes requests":      func(a *app) { finishesRequests(a, "continue") },
		"strict finishes":        func(a *app) { finishesRequests(a, "strict") },
		"kill_timeout":           killTimeout,
		"from zero":              fromZero,
		"request crashes":        func(a *app) { poisonous(a, "/crash") },
		"request hangs":          func(a *app) { poisonous(a, "/hang") },
		"slots are spread":       slotsAreSpread,
		"a long start is billed": longStartIsBilled,
	} {
		wg.Go(func() { t.Run(name, func(t *testing.T) { test(f.newApp(t, image)) }) })
		time.Sleep(time.Second) // so that two cores keep up
	}
	wg.Wait()
	f.auditPasses(t)
}

// The host has the default slot lease, which a restart of hostd would outlast if hostd didn't extend it.
func TestDaemonsEndDuringADeployment(t *testing.T) {
	f := ownCluster(t, devcluster.Config{Hosts: devcluster.TwoHosts()[:1], GatewayDomain: gatewayDomain})
	daemonsEnd(f.newApp(t, f.appImage(t)))
	f.auditPasses(t)
}

// patientHosts are for tests in which no host fails. With the default slot lease, a pause of the
// machine for half a second would move slots, and end the requests of strict tasks.
func patientHosts() []devcluster.HostSpec {
	hosts := devcluster.TwoHosts()
	for i := range hosts {
		hosts[i].HostdExtra = `min_slot_lease = "10s"` + "\n"
	}
	return hosts
}

func (f *fixture) auditPasses(t *testing.T) {
	t.Helper()
	if out, err := exec.Command(f.programs.Joule, "audit", f.cluster.ServerDataDir()).CombinedOutput(); err != nil {
		t.Errorf("audit: %v\n%s", err, out)
	}
}

func neverReady(a *app) {
	a.run("1", 0)
	a.deployed(successful)
	defer a.user("POST", "1")()
	// Only the bad version gets a short deadline: on a busy machine, a good one can miss it too.
	a.job.Update.HealthyDeadline, a.job.Update.ProgressDeadline = new(20*time.Second), new(21*time.Second)
	a.run("2", time.Hour)
	a.deployed(successful, failed, successful)
	for _, m := range a.members("active", "standing by").Moves {
		if m.Fault != "none" {
			a.Errorf("a move is somebody's fault: %v", m)
		}
	}
}

// Even with no min_healthy_time, a task that has ended isn't taken for a healthy one.
func diesAtItsStart(a *app) {
	a.job.Update.ProgressDeadline = new(time.Duration(0))
	a.run("1", 0)
	a.deployed(successful)
	defer a.user("POST", "1")()
	// Only the bad version has none: Nomad can lose a report of health that it makes during a task's start.
	a.job.Update.MinHealthyTime = new(time.Duration(0))
	a.run("dies", 100*time.Millisecond)
	a.deployed(successful, failed, successful)
}

// Version 3 comes while the second task of version 2 loads, so Nomad stops the only ready one.
func overlappingVersions(a *app) {
	a.service["wait"] = "4s"
	a.run("1", 0)
	a.deployed(successful)
	defer a.user("POST", "1", "2", "3")()
	a.run("2", 10*time.Second)
	eventually(a.T, time.Minute, "version 2", func() error {
		if got := a.begin("GET", "/")(); got != "200 2" {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
	a.members("active", "getting ready")
	a.run("3", 7*time.Second)
	a.deployed(successful, api.DeploymentStatusCancelled, successful)
}

// Requests wait while the only task is replaced. 404 comes only when the job has ended.
func onlyTask(a *app) {
	a.group.Count = new(1)
	a.run("1", 0)
	a.deployed(successful)
	leave := a.user("POST", "1", "2")
	defer leave()
	slow := a.begin("POST", "/?takes=4s")
	a.run("2", 2*time.Second)
	if got := slow(); got != "200 1" {
		a.Errorf("the running request got %q", got)
	}
	a.deployed(successful, successful)
	leave()
	a.stop()
	eventually(a.T, time.Minute, "404", func() error {
		if got := a.begin("GET", "/")(); !strings.HasPrefix(got, "404") {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}

func finishesRequests(a *app, fence string) {
	a.pool["fence"] = fence
	a.run("1", 0)
	a.deployed(successful)
	defer a.user("GET", "1", "2")()
	for _, move := range []func(holder *joulev1.PoolMember){
		func(*joulev1.PoolMember) {
			began := time.Now()
			_, err := a.f.cluster.API.MoveSlot(a.Context(), &joulev1.MoveSlotRequest{Job: *a.job.ID})
			if succeed(a.T, err); fence == "strict" && time.Since(began) < 3*time.Second {
				a.Error("another task ran in the slot while the fenced one was answering (rule T1)")
			}
		},
		func(holder *joulev1.PoolMember) {
			_, err := a.f.cluster.NomadAPI.Allocations().Stop(&api.Allocation{ID: holder.Allocation}, inAcme)
			succeed(a.T, err)
		},
	} {
		holder := a.members("active", "standing by").Members[0]
		slow := a.begin("POST", "/?takes=4s")
		move(holder)
		if got := slow(); got != "200 1" {
			a.Errorf("the running request got %q", got)
		}
		// Idle connections don't make it wait for its kill_timeout.
		eventually(a.T, 12*time.Second, "end of the drain", func() error {
			r, err := a.f.cluster.API.GetPool(a.Context(), &joulev1.GetPoolRequest{Job: *a.job.ID})
			for _, m := range r.GetMembers() {
				if m.LeaseId == holder.LeaseId && m.State != "standing by" {
					return fmt.Errorf("it is %v", m)
				}
			}
			return err
		})
	}
}

func killTimeout(a *app) {
	a.group.Tasks[0].KillTimeout = new(2 * time.Second)
	a.run("1", 0)
	a.deployed(successful)
	endless := a.begin("GET", "/?takes=1h")
	a.run("2", 0)
	a.deployed(successful, successful)
	if got := endless(); got != "cut off" {
		a.Errorf("got %q", got)
	}
}

// A job that has never had a task is woken, and its start outlasts the gateway's own limit.
func fromZero(a *app) {
	a.group.Count = nil
	a.group.Scaling = &api.ScalingPolicy{Min: new(int64(0)), Max: new(int64(2)), Policy: map[string]any{"idle": "1s"}}
	a.run("1", 12*time.Second)
	time.Sleep(3 * time.Second)
	a.members()
	if got := a.known(); got != "200 1" {
		a.Errorf("got %q", got)
	}
}

// One request costs two of three tasks at most, and these come back.
func poisonous(a *app, path string) {
	a.group.Count = new(3)
	a.pool["active"], a.pool["ready_http"], a.pool["restart_after"] = 2, "http://127.0.0.1:8080/", "8s"
	a.run("1", 0)
	a.deployed(successful)
	before := a.members("active", "active", "standing by").Members
	if got := a.begin("GET", path)(); !strings.HasPrefix(got, "502") || !strings.Contains(got, "the request may have caused") {
		a.Errorf("got %q", got)
	}
	defer a.user("GET", "1")()
	survivors := 0
	for _, m := range a.members("active", "active", "standing by").Members {
		for _, old := range before {
			if m.LeaseId == old.LeaseId {
				survivors++
			}
		}
	}
	if survivors != 1 {
		a.Errorf("%d tasks outlived the request, want 1", survivors)
	}
}

func slotsAreSpread(a *app) {
	a.pool["active"] = 2
	a.job.Constraints = []*api.Constraint{api.NewConstraint("${attr.driver.joule.host}", "=", "crowd-1")}
	a.run("1", 0)
	a.deployed(successful)
	defer a.user("POST", "1")()
	a.job.Constraints, a.group.Count = nil, new(4)
	a.run("1", 0)
	eventually(a.T, time.Minute, "slots on two hosts", func() error {
		if m := a.members("active", "active", "standing by", "standing by").Members; m[0].Host == m[1].Host {
			return fmt.Errorf("they are %v", m)
		}
		return nil
	})
}

// Nomad can stop a task whose start is held back, too.
func longStartIsBilled(a *app) {
	a.run("1", time.Hour)
	alloc := a.members("getting ready", "getting ready").Members[1].Allocation
	eventually(a.T, time.Minute, "charge", func() error {
		if l := a.f.leases(a.T, alloc)[0]; l.Billed.GetWallMs() < 3000 {
			return fmt.Errorf("it is %v", l)
		}
		return nil
	})
	a.stop()
	l := a.f.closed(a.T, alloc)
	if l.ChargedNusd != int64(l.Billed.WallMs)*100 || l.Refused.GetWallMs() != 0 {
		a.Errorf("got %v, want its overtime charged whole at 0.36 USD an hour", l)
	}
}

// hostd is restarted while an old task drains, and Nomad's client is killed while a new one loads.
func daemonsEnd(a *app) {
	h := a.f.cluster.Hosts[0]
	a.job.Constraints = []*api.Constraint{api.NewConstraint("${attr.driver.joule.host}", "=", h.Name)}
	a.group.Count = new(1)
	a.run("1", 0)
	a.deployed(successful)
	defer a.user("GET", "1", "2")()
	slow := a.begin("POST", "/?takes=6s")
	a.run("2", 5*time.Second)
	a.members("leaving")
	kill(a.T, hostdPid(a.T, h), syscall.SIGTERM)
	if got := slow(); got != "200 1" {
		a.Errorf("the running request got %q", got)
	}
	a.members("getting ready")
	kill(a.T, h.Agent.Pid(), syscall.SIGKILL)
	<-h.Agent.Done()
	succeed(a.T, h.Agent.Start())
	a.deployed(successful, successful)
	a.members("active")
}
