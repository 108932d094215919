package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/devcluster"
)

var (
	marketHosts  = flag.String("market-hosts", "40", "the numbers of hosts that TestPlacementByCost measures")
	marketRounds = flag.Int("market-rounds", 3, "how many jobs of each kind it submits")
)

// simulatedMarket has simulated hosts with log-normal prices, of whose places 30 % are taken.
type simulatedMarket struct {
	*stranger
	prices map[string]int64 // by host
	taken  map[string]int   // places, by host
	front  *api.Client
	image  string
}

func newSimulatedMarket(t *testing.T, hosts int) *simulatedMarket {
	t.Helper()
	f := ownCluster(t, devcluster.Config{HeartbeatGrace: time.Hour, ServerExtra: "tenants {\n  unpaid_limit = \"1h\"\n}\n"})
	m := &simulatedMarket{stranger: invite(t, f, "shopper", "100000"), prices: map[string]int64{}, taken: map[string]int{}, image: f.appImage(t)}
	m.front = f.front(t, m.token)
	random := rand.New(rand.NewPCG(1, uint64(hosts)))
	for i := range hosts {
		name := fmt.Sprintf("host-%04d", i)
		m.prices[name] = int64(1e8 * math.Exp(0.5*random.NormFloat64()))
		f.addSimulatedHost(t, name, m.prices[name])
	}
	m.submitAndTime(f.cluster.NomadAPI, plainJob("default", "neighbours", hosts*placesPerHost*3/10))
	eventually(t, time.Minute, "every host in the market", func() error {
		_, err := outcomeIs(m.shell("joule market"), 0, fmt.Sprintf(`none +crowd +%d `, hosts))
		return err
	})
	return m
}

// plainJob is a service as somebody would write it by hand.
func plainJob(namespace, name string, count int) *api.Job {
	task := api.NewTask("t", "joule").SetConfig("command", "/bin/true").Require(&api.Resources{CPU: new(placeMHz), MemoryMB: new(placeMiB)})
	job := api.NewServiceJob(name, name, "global", 50).AddDatacenter("*").AddTaskGroup(api.NewTaskGroup("g", count).AddTask(task))
	job.Namespace = &namespace
	return job
}

// allocations waits until a job has count allocations that should run, and returns their hosts by their IDs.
func (m *simulatedMarket) allocations(namespace, job string, count int) map[string]string {
	m.Helper()
	opts := &api.QueryOptions{Namespace: namespace, WaitTime: time.Second}
	for deadline := time.Now().Add(time.Minute); ; {
		allocs, meta, err := m.f.cluster.NomadAPI.Jobs().Allocations(job, false, opts)
		succeed(m.T, err)
		hosts := map[string]string{}
		for _, a := range allocs {
			if a.DesiredStatus == api.AllocDesiredStatusRun {
				hosts[a.ID] = a.NodeName
			}
		}
		if len(hosts) == count {
			return hosts
		}
		if time.Now().After(deadline) {
			evals, _, _ := m.f.cluster.NomadAPI.Jobs().Evaluations(job, &api.QueryOptions{Namespace: namespace})
			why, _ := json.Marshal(evals)
			m.Fatalf("%s has %d allocations, want %d: %s", job, len(hosts), count, why)
		}
		opts.WaitIndex = meta.LastIndex
	}
}

// costs is what some jobs cost, beside the cheapest places that were free when each was submitted.
type costs struct{ paid, cheapest int64 }

func (c *costs) add(other costs) { c.paid, c.cheapest = c.paid+other.paid, c.cheapest+other.cheapest }
func (c *costs) ratio() float64  { return math.Round(1000*float64(c.paid)/float64(c.cheapest)) / 1000 }

// take notes the places of a new job.
func (m *simulatedMarket) take(hosts map[string]string) (c costs) {
	var free []int64
	for host, price := range m.prices {
		free = append(free, slices.Repeat([]int64{price}, placesPerHost-m.taken[host])...)
	}
	slices.Sort(free)
	for i, host := range slices.Collect(maps.Values(hosts)) {
		c.add(costs{paid: m.prices[host], cheapest: free[i]})
		m.taken[host]++
	}
	return c
}

func (m *simulatedMarket) submitAndTime(client *api.Client, job *api.Job) (costs, time.Duration) {
	m.Helper()
	time.Sleep(100 * time.Millisecond) // so that the last job's events don't count against this one
	began := time.Now()
	_, _, err := client.Jobs().Register(job, nil)
	succeed(m.T, err)
	hosts := m.allocations(*job.Namespace, *job.ID, *job.TaskGroups[0].Count)
	took := time.Since(began)
	return m.take(hosts), took
}

func (m *simulatedMarket) run(name string) costs {
	m.types(0, "", fmt.Sprintf("joule run --detach --name %s --cpu %d --memory %d %s", name, placeMHz, placeMiB, m.image))
	return m.take(m.allocations(m.name, name, 1))
}

// deploy submits the job of `joule deploy`, which itself would wait for tasks that never start.
func (m *simulatedMarket) deploy(name string) costs {
	m.types(0, "", fmt.Sprintf("joule deploy --print --name %s --port 80 --cpu %d --memory %d %s > app.hcl", name, placeMHz, placeMiB, m.image))
	m.nomad(0, "", "job run -detach app.hcl")
	return m.take(m.allocations(m.name, name, 2))
}

// marketFigures are the results for one size of market.
type marketFigures struct {
	Hosts           int     `json:"hosts"`
	RunRatio        float64 `json:"run_ratio"`
	DeployRatio     float64 `json:"deploy_ratio"`
	PlainJobRatio   float64 `json:"plain_job_ratio"`
	PlainNomadRatio float64 `json:"plain_nomad_ratio"`
	PlaceMs         float64 `json:"place_ms"`
	PlainNomadMs    float64 `json:"plain_nomad_place_ms"`
	SteeredNomadMs  float64 `json:"steered_nomad_place_ms"` // Nomad alone, for a job that has a shortlist already
	PlaceTimeRatio  float64 `json:"place_time_ratio"`
}

// steeredLike returns a job for Nomad itself, with the constraints and affinities that the market gave to another.
func (m *simulatedMarket) steeredLike(other, name string) *api.Job {
	stored, _, err := m.front.Jobs().Info(other, &api.QueryOptions{Namespace: m.name})
	succeed(m.T, err)
	job := plainJob("default", name, 3)
	job.TaskGroups[0].Constraints, job.TaskGroups[0].Affinities = stored.TaskGroups[0].Constraints, stored.TaskGroups[0].Affinities
	return job
}

// measure submits one job of each kind in each round. All jobs stay, so the cheap hosts fill up.
func (m *simulatedMarket) measure(rounds int) marketFigures {
	var runs, deploys, plain, direct costs
	var times, directTimes, steeredTimes []time.Duration
	for i := range rounds {
		runs.add(m.run(fmt.Sprint("run-", i)))
		deploys.add(m.deploy(fmt.Sprint("app-", i)))
		cost, took := m.submitAndTime(m.front, plainJob(m.name, fmt.Sprint("plain-", i), 3))
		plain.add(cost)
		times = append(times, took)
		_, took = m.submitAndTime(m.f.cluster.NomadAPI, m.steeredLike(fmt.Sprint("plain-", i), fmt.Sprint("steered-", i)))
		steeredTimes = append(steeredTimes, took)
		cost, took = m.submitAndTime(m.f.cluster.NomadAPI, plainJob("default", fmt.Sprint("direct-", i), 3))
		direct.add(cost)
		directTimes = append(directTimes, took)
	}
	medianMs := func(times []time.Duration) float64 {
		slices.Sort(times)
		return float64(times[len(times)/2].Microseconds()) / 1000
	}
	return marketFigures{Hosts: len(m.prices), RunRatio: runs.ratio(), DeployRatio: deploys.ratio(), PlainJobRatio: plain.ratio(), PlainNomadRatio: direct.ratio(),
		PlaceMs: medianMs(times), PlainNomadMs: medianMs(directTimes), SteeredNomadMs: medianMs(steeredTimes),
		PlaceTimeRatio: math.Round(100*medianMs(times)/medianMs(directTimes)) / 100}
}

// checkNothingIsReplaced makes a job's hosts the most expensive ones, submits it again, and scales it past its shortlist.
func (m *simulatedMarket) checkNothingIsReplaced() {
	m.submitAndTime(m.front, plainJob(m.name, "steady", 3))
	before := m.allocations(m.name, "steady", 3)
	for _, host := range before {
		m.f.setBasePrice(m.T, host, 100*m.prices[host])
	}
	resp, _, err := m.front.Jobs().Register(plainJob(m.name, "steady", 3), nil)
	succeed(m.T, err)
	job, _, err := m.front.Jobs().Info("steady", &api.QueryOptions{Namespace: m.name})
	succeed(m.T, err)
	if *job.Version != 0 {
		m.Errorf("the same job has become version %d: %+v", *job.Version, resp)
	}
	const scaled = 45 // more than its shortlist has room for
	_, _, err = m.front.Jobs().Scale("steady", "g", new(scaled), "", false, nil, &api.WriteOptions{Namespace: m.name})
	if err != nil { // Nomad refuses that during the first deployment, which simulated hosts never finish
		_, _, err = m.front.Jobs().Register(plainJob(m.name, "steady", scaled), nil)
	}
	succeed(m.T, err)
	after := m.allocations(m.name, "steady", scaled)
	for id, host := range before {
		if after[id] != host {
			m.Errorf("the allocation on %s was replaced", host)
		}
	}
}

func (m *simulatedMarket) checkRatios(figures marketFigures) {
	m.Logf("%+v", figures)
	if figures.RunRatio > 1.1 || figures.DeployRatio > 1.3 || figures.PlainJobRatio > 1.3 {
		m.Error("want at most 1.1 for runs, and 1.3 for deploys and plain jobs")
	}
}

// TestPlacementByCost is also `make bench-market`, with more hosts and rounds.
func TestPlacementByCost(t *testing.T) {
	besideOthers(t)
	var results struct {
		RunRatio       float64         `json:"run_ratio"` // each is the worst of all sizes
		DeployRatio    float64         `json:"deploy_ratio"`
		PlainJobRatio  float64         `json:"plain_job_ratio"`
		PlaceTimeRatio float64         `json:"place_time_ratio"`
		Sizes          []marketFigures `json:"sizes"`
	}
	for _, hosts := range numbers(t, *marketHosts) {
		t.Run(fmt.Sprint(hosts, " hosts"), func(t *testing.T) {
			m := newSimulatedMarket(t, hosts)
			figures := m.measure(*marketRounds)
			m.checkRatios(figures)
			m.writeJob("estimated")
			m.types(0, `RANK +HOST +BASE +PRICE +SPEED +PACE +PENALTY +COST\s+1 +host-`, "joule estimate estimated.hcl")
			m.checkNothingIsReplaced()
			results.Sizes = append(results.Sizes, figures)
			results.RunRatio = max(results.RunRatio, figures.RunRatio)
			results.DeployRatio = max(results.DeployRatio, figures.DeployRatio)
			results.PlainJobRatio = max(results.PlainJobRatio, figures.PlainJobRatio)
			results.PlaceTimeRatio = max(results.PlaceTimeRatio, figures.PlaceTimeRatio)
		})
	}
	writeFigures(t, results)
}
