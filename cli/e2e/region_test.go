package e2e

import (
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"

	"github.com/joulecloud/joule/cli/devcluster"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/tools/bench/proc"
)

var (
	regionHosts = flag.String("region-hosts", "20", "the numbers of hosts that TestBenchRegion measures")
	regionJobs  = flag.Int("region-jobs", 20, "how many jobs it submits at once; its other phases are in proportion")
	// Heartbeats cost less on a busy machine than on an idle one, so their cost can only roughly be subtracted
	// from that of the tasks. Fewer heartbeats make that error smaller.
	regionHeartbeat = flag.Duration("region-heartbeat", time.Second, "the interval of the hosts' heartbeats, below 5s")
)

const (
	recordsPerTask = 5 // one every 2 s
	submitters     = 4 // jobs that are being submitted at once
	// These two keep each process below 20,000 open files.
	oneServerHostsMax = 4500
	hostsPerSimulator = 5000
)

// region is a real Nomad server and real settlement servers, with working hosts and one customer.
type region struct {
	*stranger
	front *api.Client

	mu        sync.Mutex
	joined    int
	submitted map[string]time.Time // by job
	starts    []time.Duration      // from submission to running
	records   int
	failures  []string
}

// newRegion starts the servers. Real hosts have a session with each of three, but two cores can't carry that
// for 10,000 hosts. So hosts have a session with the leader only, and link to Nomad through the two others.
func newRegion(t *testing.T, servers int) *region {
	t.Helper()
	const limits = "limits {\n  client_sessions = 20000\n  client_rate = 20000\n}\n" // all hosts have one address
	const unlisted = "api_advertise = \"https://127.0.0.1:0\"\n"                     // so that hosts learn of no other server
	f := ownCluster(t, devcluster.Config{Servers: servers, HeartbeatGrace: 5 * time.Minute, ServerExtra: limits + unlisted})
	all := f.cluster.Servers
	leader := slices.Index(all, f.leader(t))
	all[0], all[leader] = all[leader], all[0] // customers use the first server, which must be connected to the hosts
	r := &region{stranger: invite(t, f, "shopper", "100000"), submitted: map[string]time.Time{}}
	r.front = f.front(t, r.token)
	return r
}

// enroll adds hosts of ten suppliers to the ledger, at different prices.
func (r *region) enroll(hosts int) {
	const suppliers = 10
	client := r.f.cluster.API
	for i := range suppliers {
		_, err := client.CreateSupplier(r.Context(), &joulev1.CreateSupplierRequest{Key: rand.Text(), Name: fmt.Sprint("supplier-", i)})
		succeed(r.T, err)
	}
	var group errgroup.Group
	group.SetLimit(16)
	for i := range hosts {
		group.Go(func() error {
			name, key := regionHost(i)
			_, err := client.EnrollHost(r.Context(), &joulev1.EnrollHostRequest{Key: rand.Text(), Name: name,
				Supplier: fmt.Sprint("supplier-", i%suppliers), Class: "crowd", PublicKey: publicKey(key)})
			if err != nil {
				return err
			}
			prices := &joulev1.Prices{BaseNusdPerHour: 1e8 + int64(i%100)*1e6}
			_, err = client.SetOffer(r.Context(), &joulev1.SetOfferRequest{Key: rand.Text(), Host: name, Prices: prices})
			return err
		})
	}
	succeed(r.T, group.Wait())
}

// connect starts the enrolled hosts, and waits until Nomad has their nodes.
func (r *region) connect(hosts int) {
	config := simulatorConfig{SessionServer: r.f.cluster.SettlementURL(), CAFile: r.f.cluster.CAFile(), Heartbeat: *regionHeartbeat}
	servers := r.f.cluster.Servers
	if len(servers) > 1 {
		servers = servers[1:]
	}
	for _, server := range servers {
		config.LinkServers = append(config.LinkServers, server.URL)
	}
	for config.First < hosts {
		config.Count = min(hostsPerSimulator, hosts-config.First)
		r.startSimulator(config)
		config.First += config.Count
		r.await("the hosts to join", config.First, func() int { return r.joined })
	}
}

// startSimulator runs a hostSimulator until the test ends.
func (r *region) startSimulator(config simulatorConfig) {
	text, err := json.Marshal(config)
	succeed(r.T, err)
	program, err := os.Executable()
	succeed(r.T, err)
	cmd := exec.CommandContext(r.Context(), program)
	cmd.Env = append(os.Environ(), simulatorVariable+"="+string(text))
	cmd.Stderr = os.Stderr
	_, err = cmd.StdinPipe() // it stays open for as long as this process lives
	succeed(r.T, err)
	output, err := cmd.StdoutPipe()
	succeed(r.T, err)
	succeed(r.T, cmd.Start())
	var reading sync.WaitGroup
	reading.Go(func() { r.follow(json.NewDecoder(output)) })
	r.Cleanup(func() {
		reading.Wait()
		_ = cmd.Wait() // it was killed
	})
}

// follow counts a simulator's events until it ends.
func (r *region) follow(events *json.Decoder) {
	for {
		var event hostEvent
		if err := events.Decode(&event); err != nil {
			r.count(hostEvent{Failure: "a simulator has ended: " + err.Error()})
			return
		}
		r.count(event)
	}
}

func (r *region) count(event hostEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case event.Joined:
		r.joined++
	case event.Settled:
		r.records++
	case event.Started != "":
		r.starts = append(r.starts, time.Since(r.submitted[event.Started]))
	default:
		r.failures = append(r.failures, event.Failure)
	}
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

// await waits until a count has reached want. It fails at a host's first error, or if the count stands still for a minute.
func (r *region) await(what string, want int, count func() int) {
	r.Helper()
	last, grewAt := 0, time.Now()
	for ; ; time.Sleep(10 * time.Millisecond) {
		r.mu.Lock()
		got, failures := count(), r.failures
		r.mu.Unlock()
		switch {
		case len(failures) > 0:
			r.Fatalf("%d failures of hosts, first: %v", len(failures), failures[0])
		case got == want:
			return
		case got != last:
			last, grewAt = got, time.Now()
		case time.Since(grewAt) > time.Minute:
			jobs := r.nomad(0, "", "job status | head")
			r.Fatalf("waited in vain for %s: got %d, want %d\n%s", what, got, want, jobs)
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
	r.await("the tasks to start", jobs, func() int { return len(r.starts) })
	took = time.Since(began)
	r.await("their records to be settled", jobs*recordsPerTask, func() int { return r.records })
	return slices.Sorted(slices.Values(r.starts)), took
}

// perServer is a figure for the Nomad server, and for all settlement servers together.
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
	sums := perServer{Nomad: of(r.f.cluster.Nomad.Pid())}
	for _, server := range r.f.cluster.Servers {
		sums.Joule += of(server.Pid())
	}
	return sums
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
	Servers        int       `json:"servers"`
	HeartbeatMs    int64     `json:"heartbeat_ms"`
	JoinCPUMs      perServer `json:"join_cpu_ms_per_host"`
	IdleCPUMicros  perServer `json:"idle_cpu_us_per_host_second"`
	ResidentKiB    perServer `json:"resident_kib_per_host"`
	StartP50Ms     float64   `json:"submit_to_running_ms_p50"` // at two jobs a second
	StartMaxMs     float64   `json:"submit_to_running_ms_max"`
	TasksPerSecond float64   `json:"tasks_started_per_second,omitzero"`     // with jobs submitted as fast as they are accepted
	TaskCPUMs      perServer `json:"cpu_ms_per_task,omitzero"`              // then, with all that the servers do meanwhile
	TaskOnlyCPUMs  perServer `json:"cpu_ms_per_task_without_idle,omitzero"` // less what the idle hosts cost in that time
	JouleShare     float64   `json:"joule_share_of_cpu,omitzero"`           // then
}

func (r *region) measure(hosts int) regionFigures {
	jobs := *regionJobs
	idle := time.Duration(jobs) * 40 * time.Millisecond
	figures := regionFigures{Hosts: hosts, Servers: len(r.f.cluster.Servers), HeartbeatMs: regionHeartbeat.Milliseconds()}
	cpu, memory := r.cpuMs(), r.residentKiB()
	r.enroll(hosts)
	r.Log("join")
	r.connect(hosts)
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
	if hosts > oneServerHostsMax {
		return figures // on two cores, a burst in such a region stalls Nomad for longer than the servers wait
	}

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
	var results []regionFigures
	for _, hosts := range numbers(t, *regionHosts) {
		t.Run(fmt.Sprint(hosts, " hosts"), func(t *testing.T) {
			servers := 3
			if hosts <= oneServerHostsMax {
				servers = 1
			}
			figures := newRegion(t, servers).measure(hosts)
			t.Logf("%+v", figures)
			results = append(results, figures)
		})
	}
	writeFigures(t, results)
}
