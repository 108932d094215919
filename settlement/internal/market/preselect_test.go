package market

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// randomMarket has hosts that differ in every way that the cost depends on. Some are full or offline.
func randomMarket(t *testing.T, random *rand.Rand, suppliers int) (*Market, func(ledger.Command), []*nomad.Node) {
	l, apply := newLedger(t)
	price := func() ledger.NUSD { return ledger.NUSD(random.Int64N(1e9)) }
	var stubs []*api.NodeListStub
	for i := range largeMarket + 100 {
		name := fmt.Sprintf("host-%04d", i)
		apply(&ledger.EnrollHost{Name: name, Supplier: "s", Class: ledger.ClassCrowd, PublicKey: sha256.Sum256([]byte(name))})
		apply(&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 1e8 + price(), CPU: price(), Memory: price()},
			StandbyPercent: uint8(random.IntN(101))})
		if random.IntN(4) > 0 {
			speed := []uint32{500, 1000, 1000, 1000, 2000}[random.IntN(5)] // the median is the same in any large sample
			apply(&ledger.RecordMeasurement{Host: name, Speed: speed, Throughput: speed * (3 + random.Uint32N(2)), MemoryMiB: 4096})
		}
		if random.IntN(5) == 0 {
			apply(&ledger.RecordFault{Host: name, Weight: ledger.WholeFault, Why: "lost"})
		}
		stub := nodeStub(name)
		attributes := stub.Drivers["joule"].Attributes
		attributes["driver.joule.supplier"] = fmt.Sprint(random.IntN(suppliers))
		attributes["driver.joule.isolation.cpu_hard_limit"] = fmt.Sprint(random.IntN(10) == 0)
		if random.IntN(3) == 0 {
			stub.NodeResources.Memory.MemoryMB = 1
		}
		stubs = append(stubs, stub)
	}
	m := &Market{Ranker: Ranker{Ledger: replica{l}, Online: func(id ledger.HostID) bool { return id%17 != 0 },
		FailedFor: func(_, host string) bool { return host[len(host)-1] == '3' }}}
	return m, apply, listNodes(t, stubs)
}

func randomGroup(t *testing.T, random *rand.Rand) *groupState {
	job := newJob()
	job.Namespace = new("acme")
	group := job.TaskGroups[0]
	group.Count = new(1 + random.IntN(12))
	group.Tasks[0].Require(&api.Resources{CPU: new(100 + random.IntN(5000)), MemoryMB: new(10 + random.IntN(3000))})
	if random.IntN(2) == 0 {
		group.Tasks[0].SetConfig("pool", map[string]any{"active": 1})
	}
	if random.IntN(2) == 0 {
		group.AddSpread(api.NewSpread("${attr.driver.joule.supplier}", 100, nil))
	}
	g, err := stateOf(job, group, nil)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestPreselectionChoosesWhatAFullRankingWould(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Get(t), 0))
	const groups = 100
	for _, suppliers := range []int{5, 30, 1000} {
		m, _, nodes := randomMarket(t, random, suppliers)
		quick := 0
		for range groups {
			g := randomGroup(t, random)
			got, err := m.preselect(g, nodes)
			if err != nil {
				t.Fatal(err)
			}
			if got == nil {
				continue
			}
			quick++
			want, err := m.proposeAmongAll(g, nodes, 0)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(hostsOf(got.preferred), hostsOf(want.preferred)) || !slices.Equal(hostsOf(got.spare), hostsOf(want.spare)) {
				t.Fatalf("got %q and the spares %q, want %q and %q", hostsOf(got.preferred), hostsOf(got.spare), hostsOf(want.preferred), hostsOf(want.spare))
			}
		}
		if quick < groups/5 {
			t.Errorf("with %d suppliers, only %d of %d groups were placed without a full ranking", suppliers, quick, groups)
		}
	}
}

// A supplier can't get work by showing a low price for a moment.
func TestAHigherPriceCountsAtOnce(t *testing.T) {
	m, apply, nodes := randomMarket(t, rand.New(rand.NewPCG(1, 0)), 1)
	job := newJob()
	job.Namespace = new("acme")
	best := func() string {
		g, err := stateOf(job, job.TaskGroups[0], nil)
		if err != nil {
			t.Fatal(err)
		}
		p, err := m.preselect(g, nodes)
		if p == nil {
			t.Fatalf("nothing was preselected: %v", err)
		}
		return p.preferred[0].Node.Host
	}
	before := best()
	apply(&ledger.SetOffer{Host: before, Prices: ledger.Prices{Base: 1e11}})
	if best() == before {
		t.Errorf("%s is still preferred", before)
	}
}
