package e2e

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"flag"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
	"github.com/joulecloud/joule/tools/bench/proc"
)

var (
	regionHosts = flag.String("region-hosts", "20", "the numbers of hosts that TestBenchRegion measures")
	regionJobs  = flag.Int("region-jobs", 20, "how many jobs it submits at once; its other phases are in proportion")
)

const (
	recordsPerTask = 5 // one every 2 s
	// filesPerHost are a server's connections for one host: its session, its calls, its link, and the link to Nomad.
	filesPerHost = 4
	submitters   = 4 // jobs that are being submitted at once
)

// region is a real Nomad server and a real settlement server, with working hosts and one customer.
type region struct {
	*stranger
	front   *api.Client
	running sync.WaitGroup

	mu        sync.Mutex
	submitted map[string]time.Time // by job
	starts    []time.Duration      // from submission to running
	records   int
	failures  []error
}

func newRegion(t *testing.T) *region {
	t.Helper()
	const limits = "limits {\n  client_sessions = 20000\n  client_rate = 20000\n}\n" // all hosts have one address
	f := ownCluster(t, devcluster.Config{HeartbeatGrace: 5 * time.Minute, ServerExtra: limits})
	r := &region{stranger: invite(t, f, "shopper", "100000"), submitted: map[string]time.Time{}}
	r.front = f.front(t, r.token)
	t.Cleanup(r.running.Wait)
	return r
}

// spawn runs a part of a host until the test ends.
func (r *region) spawn(ctx context.Context, part func(context.Context) error) {
	r.running.Go(func() {
		err := part(ctx)
		if err != nil && ctx.Err() == nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.failures = append(r.failures, err)
		}
	})
}

func (r *region) countStart(job string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.starts = append(r.starts, time.Since(r.submitted[job]))
}

func (r *region) countRecord(status joulev1.RecordStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.records++
	if status != joulev1.RecordStatus_RECORD_STATUS_ACCEPTED {
		r.failures = append(r.failures, fmt.Errorf("a record is %v", status))
	}
}

// addHosts enrolls hosts of ten suppliers, at different prices.
func (r *region) addHosts(hosts int) {
	const suppliers = 10
	for i := range suppliers {
		_, err := r.f.cluster.API.CreateSupplier(r.Context(), &joulev1.CreateSupplierRequest{Key: rand.Text(), Name: fmt.Sprint("supplier-", i)})
		succeed(r.T, err)
	}
	var group errgroup.Group
	group.SetLimit(8)
	for i := range hosts {
		group.Go(func() error {
			return r.addHost(fmt.Sprintf("host-%05d", i), fmt.Sprint("supplier-", i%suppliers), 1e8+int64(i%100)*1e6)
		})
	}
	succeed(r.T, group.Wait())
}

func (r *region) addHost(name, supplier string, nusdPerHour int64) error {
	ctx := r.Context()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}
	_, err = r.f.cluster.API.EnrollHost(ctx, &joulev1.EnrollHostRequest{Key: rand.Text(), Name: name, Supplier: supplier, Class: "crowd", PublicKey: public})
	if err != nil {
		return err
	}
	_, err = r.f.cluster.API.SetOffer(ctx, &joulev1.SetOfferRequest{Key: rand.Text(), Host: name, Prices: &joulev1.Prices{BaseNusdPerHour: nusdPerHour}})
	if err != nil {
		return err
	}
	// A host has a stream for its blocking query, one for heartbeats, and one for each task.
	h := &workingHost{region: r, name: name, node: nodeID(public), idle: make(chan *nomadStream, 64), leases: map[wire.LeaseID]bool{}}
	h.sessions, err = r.f.newSessions(name, private, h)
	if err != nil {
		return err
	}
	r.running.Go(func() { h.sessions.Run(ctx) })
	if err := h.join(ctx, r.f.cluster.SettlementURL()); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	r.spawn(ctx, h.sendHeartbeats)
	r.spawn(ctx, h.takeAllocations)
	return nil
}

func (r *region) submit(name string) error {
	job := plainJob(r.name, name, 1)
	job.Type = new(api.JobTypeBatch)
	r.mu.Lock()
	r.submitted[name] = time.Now()
	r.mu.Unlock()
	_, _, err := r.front.Jobs().Register(job, nil)
	return err
}

// await waits until a condition on the counts holds, and fails at a host's first error.
func (r *region) await(what string, done func() bool) {
	r.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		r.mu.Lock()
		finished, failures := done(), r.failures
		r.mu.Unlock()
		switch {
		case len(failures) > 0:
			r.Fatalf("%d failures of hosts, first: %v", len(failures), failures[0])
		case finished:
			return
		case time.Now().After(deadline):
			jobs := r.nomad(0, "", "job status | head")
			r.Fatalf("waited in vain for %s:\n%s", what, jobs)
		}
	}
}

// runJobs submits jobs of one task each, with a pause between two. It returns their times from
// submission to running in ascending order, and how long it took to start all.
func (r *region) runJobs(prefix string, jobs int, pause time.Duration) (starts []time.Duration, took time.Duration) {
	r.Helper()
	r.mu.Lock()
	r.starts, r.records = nil, 0
	r.mu.Unlock()
	began := time.Now()
	var group errgroup.Group
	group.SetLimit(submitters)
	for i := range jobs {
		time.Sleep(time.Until(began.Add(time.Duration(i) * pause)))
		group.Go(func() error { return r.submit(fmt.Sprint(prefix, i)) })
	}
	succeed(r.T, group.Wait())
	r.await("the tasks to start", func() bool { return len(r.starts) == jobs })
	took = time.Since(began)
	r.await("their records to be settled", func() bool { return r.records == jobs*recordsPerTask })
	return slices.Sorted(slices.Values(r.starts)), took
}

// perServer is a figure for each of the two servers.
type perServer struct {
	Nomad float64 `json:"nomad"`
	Joule float64 `json:"joule"`
}

// since returns the growth from an earlier reading, divided by a count.
func (p perServer) since(earlier perServer, per float64) perServer {
	return perServer{round2((p.Nomad - earlier.Nomad) / per), round2((p.Joule - earlier.Joule) / per)}
}

func round2(v float64) float64 { return math.Round(100*v) / 100 }

func (r *region) read(of func(pid int) float64) perServer {
	return perServer{of(r.f.cluster.Nomad.Pid()), of(r.f.cluster.Servers[0].Pid())}
}

func (r *region) cpuMs() perServer {
	return r.read(func(pid int) float64 {
		used, err := proc.TreeCPU(pid)
		succeed(r.T, err)
		return used.Seconds() * 1000
	})
}

func (r *region) residentKiB() perServer {
	return r.read(func(pid int) float64 {
		bytes, err := proc.Resident(pid)
		succeed(r.T, err)
		return float64(bytes) / 1024
	})
}

// regionFigures are the results for one size of region.
type regionFigures struct {
	Hosts          int       `json:"hosts"`
	Limit          string    `json:"limit,omitempty"` // why there are fewer hosts than asked for
	JoinCPUMs      perServer `json:"join_cpu_ms_per_host"`
	IdleCPUMicros  perServer `json:"idle_cpu_us_per_host_second"`
	ResidentKiB    perServer `json:"resident_kib_per_host"`
	StartP50Ms     float64   `json:"submit_to_running_ms_p50"` // at two jobs a second
	StartMaxMs     float64   `json:"submit_to_running_ms_max"`
	TasksPerSecond float64   `json:"tasks_started_per_second"`     // with jobs submitted as fast as they are accepted
	TaskCPUMs      perServer `json:"cpu_ms_per_task"`              // then, with all that the servers do meanwhile
	TaskOnlyCPUMs  perServer `json:"cpu_ms_per_task_without_idle"` // less what the idle hosts cost in that time
	JouleShare     float64   `json:"joule_share_of_cpu"`           // then
}

func (r *region) measure(hosts int) regionFigures {
	jobs := *regionJobs
	idle := time.Duration(jobs) * 40 * time.Millisecond
	figures := regionFigures{Hosts: hosts}
	cpu, memory := r.cpuMs(), r.residentKiB()
	r.addHosts(hosts)
	figures.JoinCPUMs = r.cpuMs().since(cpu, float64(hosts))
	eventually(r.T, 3*time.Minute, "every host in the market", func() error {
		_, err := outcomeIs(r.shell("joule market"), 0, fmt.Sprintf(`none +crowd +%d `, hosts))
		return err
	})

	r.Log("idle")
	cpu = r.cpuMs()
	time.Sleep(idle)
	figures.IdleCPUMicros = r.cpuMs().since(cpu, float64(hosts)*idle.Seconds()/1000)
	figures.ResidentKiB = r.residentKiB().since(memory, float64(hosts))

	starts, _ := r.runJobs("calm-", max(jobs*6/100, 1), 500*time.Millisecond)
	figures.StartP50Ms = round2(starts[len(starts)/2].Seconds() * 1000)
	figures.StartMaxMs = round2(starts[len(starts)-1].Seconds() * 1000)

	r.Log("burst")
	cpu = r.cpuMs()
	began := time.Now()
	_, took := r.runJobs("burst-", jobs, 0)
	figures.TasksPerSecond = round2(float64(jobs) / took.Seconds())
	figures.TaskCPUMs = r.cpuMs().since(cpu, float64(jobs))
	idleShare := float64(hosts) * time.Since(began).Seconds() / 1000 / float64(jobs)
	idleMs := perServer{figures.IdleCPUMicros.Nomad * idleShare, figures.IdleCPUMicros.Joule * idleShare}
	figures.TaskOnlyCPUMs = figures.TaskCPUMs.since(idleMs, 1)
	figures.JouleShare = round2(figures.TaskCPUMs.Joule / (figures.TaskCPUMs.Joule + figures.TaskCPUMs.Nomad))
	return figures
}

// TestBenchRegion is `make bench-region`.
func TestBenchRegion(t *testing.T) {
	besideOthers(t)
	var files unix.Rlimit
	succeed(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &files))
	var results []regionFigures
	for _, wanted := range numbers(t, *regionHosts) {
		hosts := min(wanted, int(min(files.Max, math.MaxInt32))*9/10/filesPerHost)
		t.Run(fmt.Sprint(hosts, " hosts"), func(t *testing.T) {
			figures := newRegion(t).measure(hosts)
			if hosts < wanted {
				figures.Limit = fmt.Sprintf("a process may open %d files, and a server needs %d for each host", files.Max, filesPerHost)
			}
			t.Logf("%+v", figures)
			results = append(results, figures)
		})
	}
	writeFigures(t, results)
}
