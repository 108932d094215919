package market

import (
	"crypto/rand"
	"crypto/sha256"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
	"github.com/joulecloud/joule/settlement/nomad"
)

func TestMethodOf(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*api.Job)
		want   method
	}{
		"a service":           {func(*api.Job) {}, byShortlist},
		"its own affinity":    {func(j *api.Job) { j.AddAffinity(api.NewAffinity("${node.datacenter}", "=", "eu", 50)) }, unsteered},
		"the CLI's affinity":  {func(j *api.Job) { j.TaskGroups[0].AddAffinity(nomad.EveryHostAffinity()) }, byShortlist},
		"parameterized":       {func(j *api.Job) { j.ParameterizedJob = &api.ParameterizedJobConfig{} }, byLadder},
		"a batch of two":      {func(j *api.Job) { j.Type, j.TaskGroups[0].Count = new(api.JobTypeBatch), new(2) }, byLadder},
		"spread over regions": {func(j *api.Job) { j.AddSpread(api.NewSpread("${node.datacenter}", 50, nil)) }, byLadder},
	} {
		job := newJob()
		tc.change(job)
		if got := methodOf(job); got != tc.want {
			t.Errorf("%s: got method %d, want %d", name, got, tc.want)
		}
	}
}

func newJob() *api.Job {
	return api.NewServiceJob("j", "j", "global", 50).AddDatacenter("*").AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "joule")))
}

// newLedger returns a ledger with the supplier "s", and a function that applies commands to it.
func newLedger(t *testing.T) (*ledger.Ledger, func(ledger.Command)) {
	l := ledger.New()
	apply := func(cmd ledger.Command) {
		if res := l.Apply(1, &ledger.Envelope{Key: rand.Text(), Command: cmd}); res.Err() != nil {
			t.Fatal(res.Err())
		}
	}
	apply(&ledger.CreateSupplier{Name: "s"})
	return l, apply
}

type replica struct{ *ledger.Ledger }

func (r replica) ReadHere(fn func(*ledger.Ledger)) error {
	fn(r.Ledger)
	return nil
}

// Each host differs from "usual" in one way. Its base price is 1 USD an hour, unless its name says otherwise.
func TestRankingWeighsEveryTerm(t *testing.T) {
	want := []string{"fast", "cheap", "usual", "faulty", "unmeasured", "overclaims", "memory-price", "cpu-price", "throttles", "shunned"}
	l, apply := newLedger(t)
	names := append(slices.Clone(want), "offline", "quarantined", "above-cap")
	slices.Sort(names)
	var stubs []*api.NodeListStub
	for _, name := range names {
		apply(&ledger.EnrollHost{Name: name, Supplier: "s", Class: ledger.ClassCrowd, PublicKey: sha256.Sum256([]byte(name))})
		stubs = append(stubs, nodeStub(name))
	}
	for _, name := range names {
		offer := &ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 1e9}}
		measured := &ledger.RecordMeasurement{Host: name, Speed: 1000, Throughput: 4000, MemoryMiB: 4096}
		switch name {
		case "fast":
			measured.Speed, measured.Throughput = 2000, 8000
		case "cheap", "shunned", "throttles":
			offer.Prices.Base = 6e8
		case "faulty":
			apply(&ledger.RecordFault{Host: name, Weight: ledger.WholeFault, Why: "lost"})
		case "unmeasured":
			measured = &ledger.RecordMeasurement{Host: name}
		case "overclaims":
			measured.Throughput, offer.Prices.Base = 1000, 101e7
		case "memory-price":
			offer.Prices.Memory = 2e9
		case "cpu-price":
			offer.Prices.CPU = 1e9
		case "quarantined":
			apply(&ledger.SetQuarantine{Host: name, State: ledger.Quarantined})
		case "above-cap":
			offer.Prices.Base = 6e9
		}
		apply(offer)
		apply(measured)
	}

	job := newJob().SetMeta(nomad.MaxHourlyMeta, "5")
	need, err := nomad.NeedOf(job, job.TaskGroups[0])
	if err != nil {
		t.Fatal(err)
	}
	offline, _ := l.Host("offline")
	ranker := Ranker{Ledger: replica{l}, Online: func(id ledger.HostID) bool { return id != offline.ID },
		FailedFor: func(_, host string) bool { return host == "shunned" }}
	ranking, err := ranker.Rank(need, listNodes(t, stubs), "acme")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, q := range ranking.Quotes {
		got = append(got, q.Host.Name)
	}
	if !slices.Equal(got, want) || strings.Join(ranking.AboveCap, " ") != "above-cap" {
		t.Errorf("got %q, and %q above the cap; want %q", got, ranking.AboveCap, want)
	}
}

func nodeStub(name string) *api.NodeListStub {
	attributes := map[string]string{nomad.HostAttribute: name, "driver.joule.host_root": "true", "driver.joule.isolation.cpu_hard_limit": strconv.FormatBool(name == "throttles")}
	return &api.NodeListStub{ID: name, Name: name, Datacenter: "dc1", Status: api.NodeStatusReady, SchedulingEligibility: api.NodeSchedulingEligible,
		Drivers: map[string]*api.DriverInfo{"joule": {Detected: true, Healthy: true, Attributes: attributes}},
		NodeResources: &api.NodeResources{Cpu: api.NodeCpuResources{CpuShares: 10_000, TotalCpuCores: 4},
			Memory: api.NodeMemoryResources{MemoryMB: 4096}, Disk: api.NodeDiskResources{DiskMB: 10_000}}}
}

// listNodes works out the room of empty nodes.
func listNodes(t *testing.T, stubs []*api.NodeListStub) (nodes []*nomad.Node) {
	for _, stub := range stubs {
		node := nomad.NodeOf(stub, nil)
		if node == nil {
			t.Fatalf("%s isn't one of Joule's hosts", stub.Name)
		}
		nodes = append(nodes, node)
	}
	return nodes
}

func TestF7_ACheatRanksLastWhateverItsPrice(t *testing.T) {
	l, now := ledger.New(), ledger.Time(1)
	apply := func(cmd ledger.Command) {
		t.Helper()
		env := &ledger.Envelope{Command: cmd}
		if ledgertest.Keyed(cmd) {
			env.Key = rand.Text()
		}
		if res := l.Apply(now, env); res.Err() != nil {
			t.Fatalf("%T: %v", cmd, res.Err())
		}
	}
	apply(ledger.RevisionLast.Command())
	apply(&ledger.SetRate{NUSDPerJoule: 1e9})
	apply(&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD})
	apply(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e12, Ref: "p"})
	var stubs []*api.NodeListStub
	for name, price := range map[string]ledger.NUSD{"cheat": 1e6, "honest": 1e9, "suspended": 1e6} {
		apply(&ledger.CreateSupplier{Name: name})
		apply(&ledger.EnrollHost{Name: name, Supplier: name, Class: ledger.ClassCrowd, PublicKey: sha256.Sum256([]byte(name))})
		apply(&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: price}})
		stubs = append(stubs, nodeStub(name))
	}
	want := func(order string) {
		t.Helper()
		job := newJob()
		need, _ := nomad.NeedOf(job, job.TaskGroups[0])
		ranker := Ranker{Ledger: replica{l}, Online: func(ledger.HostID) bool { return true }}
		ranking, err := ranker.Rank(need, listNodes(t, stubs), "acme")
		var got []string
		for _, q := range ranking.Quotes {
			got = append(got, q.Host.Name)
		}
		if err != nil || strings.Join(got, " ") != order {
			t.Errorf("got %q, %v, want %q", got, err, order)
		}
	}
	apply(&ledger.SuspendSupplier{Supplier: "suspended", Why: "w"})
	apply(&ledger.OpenLease{Host: "cheat", Namespace: "acme", Job: "j", Group: "g", Task: "t", Alloc: "a", Invocation: "i"})
	apply(&ledger.ReportLease{Lease: 1, Customer: "acme", Why: "zeros"})
	report, _ := l.Fine(1)
	apply(&ledger.ProposeFine{FineCase: report.Case, Operator: "ann", Why: "repeated"})
	apply(&ledger.ApproveFine{Fine: 1, Operator: "bob"})
	want("cheat honest") // it can still appeal

	const day = 86_400_000
	now += 8 * day
	apply(&ledger.Tick{})
	want("honest cheat")
	now += 90 * day
	apply(&ledger.Tick{})
	want("cheat honest")
}
