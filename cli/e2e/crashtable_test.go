package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/cli/outside"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/tools/longtest"
)

// The rows and columns of the table.
var (
	victims = map[string]func(*crashCell){
		"client":    (*crashCell).killClient,
		"collector": (*crashCell).killCollector,
		"plugin":    (*crashCell).killPlugin,
		"hostd":     func(c *crashCell) { kill(c.t, hostdPid(c.t, c.host), syscall.SIGKILL) },
		"server":    (*crashCell).killServer,
	}
	moments = map[string]func(*crashCell){
		"network":  (*crashCell).atNetwork,
		"pull":     (*crashCell).atPull,
		"lease":    (*crashCell).atLease,
		"start":    (*crashCell).atStart,
		"loading":  (*crashCell).atLoading,
		"running":  (*crashCell).atRunning,
		"stopping": (*crashCell).atStopping,
		"poststop": (*crashCell).atPoststop,
	}
)

// Each cell kills one process at one moment of a job's life, and then checks the same four things: each command
// has run once, its output is whole, its bill equals its clock, and no process, lease or network is left.
// JOULE_TEST_LONG=1 runs all cells, and otherwise the seed chooses some.
//
// The test runs alone, for the reasons of TestCurrentNomadBehindTheFront.
func TestCrashTable(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Get(t), 0))
	for _, version := range []string{"packaged", "current"} {
		cells := chooseCells(random)
		t.Run(version, func(t *testing.T) {
			table := startCrashTable(t, version)
			for _, name := range cells {
				victim, moment, _ := strings.Cut(name, " at ")
				t.Run(name, func(t *testing.T) {
					succeed(t, table.cluster.WaitHost(t.Context(), table.host))
					c := &crashCell{crashTable: table, t: t, victim: victims[victim], subject: "main"}
					moments[moment](c)
					c.check()
				})
			}
		})
	}
}

// chooseCells always includes the cell in which a command once ran twice.
func chooseCells(random *rand.Rand) []string {
	const always = "client at pull"
	const impossible = "collector at network" // a collector starts with its task
	var others []string
	for victim := range victims {
		for moment := range moments {
			if name := victim + " at " + moment; name != always && name != impossible {
				others = append(others, name)
			}
		}
	}
	slices.Sort(others)
	random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return append([]string{always}, others[:longtest.Size(4, len(others))]...)
}

// crashTable is a cluster with one host, whose registry can hold a download back.
type crashTable struct {
	*fixture
	host           *devcluster.Host
	busybox, image string

	heldPulls sync.Map // a *heldPull by repository
}

type heldPull struct {
	begun   func()
	release chan struct{}
}

func startCrashTable(t *testing.T, version string) *crashTable {
	f := ownFixture(t)
	if version == "current" {
		f.programs.Nomad = currentNomad(t)
	}
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Skip("needs busybox-static")
	}
	f.network = newNetwork()
	if f.network.missing != "" {
		t.Skip(f.network.missing)
	}
	table := &crashTable{fixture: f, busybox: busybox}
	f.programs = testkit.Must(install(f.programs, filepath.Join(f.dir, "programs"))) // so that their paths name this cluster
	f.observer = testkit.Must(outside.Start())
	f.registry.Close()
	f.registry = httptest.NewServer(table.holding(f.registry.Config.Handler))
	f.network.plugins = holdingPlugins(t, f.network.plugins)
	hosts := withBasePrice(devcluster.TwoHosts()[:1])
	hosts[0].ClientExtra = f.network.client()
	f.startCluster(t, devcluster.Config{Hosts: hosts})
	succeed(t, f.cluster.Seed(t.Context()))
	table.host, table.image = f.cluster.Hosts[0], table.push(t, "cached")
	return table
}

func (table *crashTable) push(t *testing.T, repository string) string {
	return table.pushImageOf(t, repository+":1", []string{"/bin/sh"}, map[string]string{"busybox": table.busybox, "sh": "busybox", "cat": "busybox", "seq": "busybox", "sleep": "busybox"})
}

func (table *crashTable) holding(registry http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		repository, _, isBlob := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v2/"), "/blobs/")
		if held, found := table.heldPulls.Load(repository); found && isBlob {
			held.(*heldPull).begun()
			<-held.(*heldPull).release
		}
		registry.ServeHTTP(w, r)
	})
}

// holdingPlugins returns a copy of CNI's plugins in which the last one waits while a file "hold" lies beside it.
func holdingPlugins(t *testing.T, installed string) string {
	dir := t.TempDir()
	for _, name := range []string{"bridge", "firewall", "host-local", "loopback"} {
		succeed(t, os.Symlink(filepath.Join(installed, name), filepath.Join(dir, name)))
	}
	script := fmt.Sprintf(`#!/bin/sh
while [ "$CNI_COMMAND" = ADD ] && [ -e %[1]s/hold ]; do echo held >%[1]s/hold.$CNI_CONTAINERID; sleep 0.05; done
kill -0 $PPID && exec %[2]s/portmap
`, dir, installed)
	succeed(t, os.WriteFile(filepath.Join(dir, "portmap"), []byte(script), 0o755))
	return dir
}

// crashScript is the command of each task. Both halves of its output are larger than a pipe.
const crashScript = `read began rest </proc/uptime
file=/alloc/data/$NOMAD_TASK_NAME
echo run >>$file.runs
cat /proc/net/route >$file.routes
trap 'echo >$file.stopping' TERM
seq 1 20000
until [ -e $file.go ]; do sleep 0.05; done
seq 20001 40000
read ended rest </proc/uptime
echo $began $ended >$file.clock`

// crashTasks are a job's prestart, main and poststop task.
var crashTasks = []string{"before", "main", "after"}

// crashCell is one job, in a bridge network, that forbids every restart.
type crashCell struct {
	*crashTable
	t          *testing.T
	victim     func(*crashCell)
	subject    string // the task that is at the cell's moment
	job, alloc string
}

// submit returns once the prestart task waits. mainConfig adds to the main task's.
func (c *crashCell) submit(kind string, mainConfig map[string]any) {
	c.place(kind, mainConfig)
	c.awaitState("before", "running")
}

func (c *crashCell) place(kind string, mainConfig map[string]any) {
	config := func() map[string]any { return map[string]any{"image": c.image, "args": []string{"-c", crashScript}} }
	c.job, c.alloc = c.fixture.submit(c.t, task{kind: kind, mutate: func(j *api.Job) {
		group := j.TaskGroups[0]
		group.Networks = []*api.NetworkResource{{Mode: "bridge", DynamicPorts: []api.Port{{Label: "web", To: 80}}}}
		group.EphemeralDisk.SizeMB = new(30)
		main := group.Tasks[0]
		main.KillTimeout = new(nomadWait / 3)
		for name, hook := range map[string]string{"before": api.TaskLifecycleHookPrestart, "after": api.TaskLifecycleHookPoststop} {
			other := *main
			other.Name, other.Config, other.Lifecycle = name, config(), &api.TaskLifecycle{Hook: hook}
			group.AddTask(&other)
		}
		main.Config = config()
		for key, value := range mainConfig {
			main.Config[key] = value
		}
	}})
}

func (c *crashCell) atNetwork() {
	hold := filepath.Join(c.network.plugins, "hold")
	testkit.WriteFile(c.t, hold, "")
	release := func() { _ = os.Remove(hold) }
	defer release()
	c.place("batch", nil)
	c.await("half of the network", func() bool { return exists(hold + "." + c.alloc) })
	c.victim(c)
	release()
	c.awaitState("before", "running")
	if rules := c.firewall(); strings.Count(rules, "-A CNI-HOSTPORT-DNAT") != 2 || strings.Count(rules, "-A POSTROUTING") != 1 {
		c.t.Errorf("got the rules %s, want one network's, with a port for TCP and UDP", rules)
	}
	c.let("before", "main", "after")
}

// firewall returns the host's rules that name the allocation.
func (c *crashCell) firewall() (rules string) {
	for line := range strings.Lines(string(testkit.Must(exec.Command("iptables-save").Output()))) {
		if strings.Contains(line, c.alloc) {
			rules += line
		}
	}
	return rules
}

func (c *crashCell) atPull() {
	repository := fmt.Sprint("held-", c.jobs.Add(1))
	image := c.push(c.t, repository)
	begun := make(chan struct{})
	held := &heldPull{begun: sync.OnceFunc(func() { close(begun) }), release: make(chan struct{})}
	release := sync.OnceFunc(func() { close(held.release) })
	defer release()
	c.heldPulls.Store(repository, held)
	c.submit("batch", map[string]any{"image": image})
	c.let("before", "main", "after") // main ends while a killed client is away
	c.await("download", func() bool {
		select {
		case <-begun:
			return c.status("main").LeaseID != 0
		default:
			return false
		}
	})
	c.victim(c)
}

// withoutServer returns once the main task's container waits for its lease.
func (c *crashCell) withoutServer() (shimPid int, resume func()) {
	c.submit("batch", nil)
	kill(c.t, c.cluster.Server.Pid(), syscall.SIGSTOP)
	resume = func() { _ = c.cluster.Server.Signal(syscall.SIGCONT) }
	c.t.Cleanup(resume)
	c.let("before")
	c.await("container", func() bool { return exists(c.shimFile(shim.CreatedFile)) && exists(c.shimFile(shim.ProcessFile)) })
	return testkit.Must(statefile.Read[shim.Process](c.shimFile(shim.ProcessFile))).Pid, resume
}

func (c *crashCell) atLease() {
	_, resume := c.withoutServer()
	c.victim(c)
	resume()
	c.awaitState("main", "running") // main is still running when a killed client is back
	c.let("main", "after")
}

func (c *crashCell) atStart() {
	shimPid, resume := c.withoutServer()
	kill(c.t, shimPid, syscall.SIGSTOP)
	defer kill(c.t, shimPid, syscall.SIGCONT)
	resume()
	c.await("permit", func() bool { return exists(c.shimFile(shim.PermitFile)) })
	c.let("main", "after")
	c.victim(c)
}

func (c *crashCell) atLoading() {
	c.submit("service", map[string]any{"pool": []map[string]any{{"active": 1, "ready_file": "/alloc/data/ready"}}})
	c.let("before")
	c.awaitFirstHalf()
	if !c.status("main").Pending {
		c.t.Fatal("the task's start isn't held back")
	}
	c.victim(c)
	testkit.WriteFile(c.t, c.file("data/ready"), "")
	c.awaitState("main", "running")
	c.stopJob()
	c.let("main", "after")
}

func (c *crashCell) runMain(kind string) {
	c.submit(kind, nil)
	c.let("before")
	c.awaitState("main", "running")
	c.awaitFirstHalf()
}

func (c *crashCell) atRunning() {
	c.runMain("batch")
	c.victim(c)
	c.let("main", "after")
}

func (c *crashCell) atStopping() {
	c.runMain("service")
	c.stopJob()
	c.victim(c)
	c.let("main", "after")
}

func (c *crashCell) atPoststop() {
	c.runMain("service")
	c.stopJob()
	c.let("main")
	c.subject = "after"
	c.awaitState("after", "running")
	c.awaitFirstHalf()
	c.victim(c)
	c.let("after")
}

// killClient crashes the client, as a job can. The guard starts it again.
func (c *crashCell) killClient() {
	guards := processes(c.t, " nomad-guard ")
	agents := processes(c.t, " agent ", filepath.Dir(c.host.DataDir()))
	c.killAll(syscall.SIGQUIT, slices.DeleteFunc(agents, func(pid int) bool { return slices.Contains(guards, pid) }))
}

func (c *crashCell) killPlugin() {
	c.killAll(syscall.SIGKILL, processes(c.t, filepath.Join(c.programs.PluginDir, pluginName)))
}

func (c *crashCell) killCollector() {
	log := c.file("logs/" + c.subject + ".stdout.0")
	c.killAll(syscall.SIGKILL, slices.DeleteFunc(processes(c.t, " logmon"), func(pid int) bool {
		links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
		return !slices.ContainsFunc(links, func(link string) bool {
			target, _ := os.Readlink(link) // it may have been closed
			return target == log
		})
	}))
}

func (c *crashCell) killServer() {
	succeed(c.t, c.cluster.Server.Kill())
	succeed(c.t, c.cluster.RestartServer(c.t.Context()))
}

func (c *crashCell) killAll(signal syscall.Signal, pids []int) {
	if len(pids) == 0 {
		c.t.Fatal("there is no such process")
	}
	for _, pid := range pids {
		kill(c.t, pid, signal)
	}
}

func (c *crashCell) check() {
	for _, name := range crashTasks {
		c.awaitState(name, "dead")
	}
	a := c.allocation()
	if a.ClientStatus != api.AllocClientStatusComplete {
		c.t.Errorf("the allocation is %s: %s", a.ClientStatus, taskEvents(a))
	}
	// Nomad 1.6 may leave the empty namespace, which hostd removes with the allocation's directory: see TestRealLeftNetwork.
	c.await("removed network", func() bool { return c.firewall() == "" })
	eventually(c.t, nomadWait, "closed leases", func() error {
		leases := c.leases(c.t, c.alloc)
		for _, l := range leases {
			if l.State != "closed" {
				return fmt.Errorf("the lease of %s is %s", l.Task, l.State)
			}
		}
		if len(leases) != len(crashTasks) {
			return fmt.Errorf("got %d, want one for each task: %s", len(leases), taskEvents(a))
		}
		return nil
	})
	for _, l := range c.leases(c.t, c.alloc) {
		if runs := c.read("data/" + l.Task + ".runs"); runs != "run\n" {
			c.t.Errorf("%s: got the runs %q: %s", l.Task, runs, taskEvents(a))
		}
		if routes := c.read("data/" + l.Task + ".routes"); !strings.Contains(routes, "eth0") {
			c.t.Errorf("%s ran outside its group's network, with the routes %q", l.Task, routes)
		}
		c.await("whole output of "+l.Task, func() bool { return c.read("logs/"+l.Task+".stdout.0") == seqOutput(40000) })
		var began, ended float64
		testkit.Must(fmt.Sscan(c.read("data/"+l.Task+".clock"), &began, &ended))
		if own := (ended - began) * 1000; float64(l.Billed.WallMs) < own-11 { // its clock counts in steps of 10 ms
			c.t.Errorf("%s: billed %d ms, but it measured %.0f ms", l.Task, l.Billed.WallMs, own)
		}
		c.exact(c.t, l, "sh")
		c.nothingLeft(c.t, &member{name: l.Task, alloc: c.alloc, container: hostapi.ContainerID(c.alloc + "/" + l.Task + "/" + l.Invocation)})
		c.await("forgotten task "+l.Task, func() bool { return c.status(l.Task).ID == "" })
	}
}

// seqOutput is what seq prints.
func seqOutput(last int) string {
	var out []byte
	for n := 1; n <= last; n++ {
		out = fmt.Appendln(out, n)
	}
	return string(out)
}

// file returns the host's path of a file in the allocation's shared directory.
func (c *crashCell) file(name string) string {
	return filepath.Join(filepath.Dir(c.host.DataDir()), "nomad", "alloc", c.alloc, "alloc", name)
}

func (c *crashCell) read(name string) string {
	content, _ := os.ReadFile(c.file(name)) // callers compare it
	return string(content)
}

func (c *crashCell) shimFile(name string) string {
	return filepath.Join(c.host.DataDir(), "tasks", c.status("main").ContainerID, name)
}

// let lets tasks print their second half and end.
func (c *crashCell) let(tasks ...string) {
	for _, name := range tasks {
		testkit.WriteFile(c.t, c.file("data/"+name+".go"), "")
	}
}

func (c *crashCell) stopJob() {
	_, _, err := c.front(c.t, "").Jobs().Deregister(c.job, false, &api.WriteOptions{Namespace: "acme"})
	succeed(c.t, err)
	c.await("stop signal", func() bool { return exists(c.file("data/main.stopping")) })
}

// status is what hostd says of a task; empty if it knows none.
func (c *crashCell) status(name string) (status hostapi.TaskStatus) {
	eventually(c.t, nomadWait, "answer of hostd", func() error {
		tasks, err := c.host.Hostd().Tasks(c.t.Context())
		for _, task := range tasks {
			if strings.HasPrefix(task.ID, c.alloc+"/"+name+"/") {
				status = task
			}
		}
		return err
	})
	return status
}

func (c *crashCell) allocation() *api.Allocation {
	a, _, err := c.cluster.NomadAPI.Allocations().Info(c.alloc, nil)
	succeed(c.t, err)
	return a
}

func (c *crashCell) await(what string, done func() bool) {
	c.t.Helper()
	eventually(c.t, nomadWait, what, func() error {
		succeed(c.t, c.host.Agent.Died())
		if !done() {
			return errors.New(taskEvents(c.allocation()))
		}
		return nil
	})
}

func (c *crashCell) awaitState(name, state string) {
	c.t.Helper()
	c.await(name+" that is "+state, func() bool {
		a := c.allocation()
		if a.ClientStatus == api.AllocClientStatusFailed {
			c.t.Fatalf("the allocation has failed: %s", taskEvents(a))
		}
		return a.TaskStates[name] != nil && a.TaskStates[name].State == state
	})
}

// awaitFirstHalf waits for the collector's own buffer too, which would end with it.
func (c *crashCell) awaitFirstHalf() {
	c.await("first half of the output", func() bool { return c.read("logs/"+c.subject+".stdout.0") == seqOutput(20000) })
}
