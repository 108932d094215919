package market

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// locatedMarket has hosts that cost more the nearer they are to the gateway g.
func locatedMarket(t *testing.T) (*Market, []*nomad.Node) {
	l, apply := newLedger(t)
	var stubs []*api.NodeListStub
	for i, h := range []struct {
		name, country string
		ms            uint32
	}{{"unmeasured", "", 0}, {"far", "JP", 150}, {"liar", "JP", 30}, {"near", "DE", 10}} {
		apply(&ledger.EnrollHost{Name: h.name, Supplier: "s", Class: ledger.ClassCrowd, PublicKey: [32]byte{byte(1 + i)}})
		apply(&ledger.SetOffer{Host: h.name, Prices: ledger.Prices{Base: ledger.NUSD(1+i) * 1e8}})
		apply(&ledger.SetCountry{Host: h.name, Country: h.country})
		measured := &ledger.RecordRoundTrips{Host: h.name, RoundTrips: []ledger.RoundTrip{{Gateway: "g", Ms: h.ms}}}
		if h.name == "liar" {
			measured.Refutes = ledger.Refutation{Country: "JP", Why: "too near"}
		}
		if h.ms > 0 {
			apply(measured)
		}
		stubs = append(stubs, nodeStub(h.name))
	}
	return &Market{Ranker: Ranker{Ledger: replica{l}, Online: func(ledger.HostID) bool { return true }}}, listNodes(t, stubs)
}

// H5, H6: however a job is steered, its shortlist has only hosts in its location.
func TestEveryKindOfJobStaysInItsLocation(t *testing.T) {
	m, nodes := locatedMarket(t)
	for _, tc := range []struct{ near, within, country, want string }{
		{"g", "", "", "liar near"},
		{"g", "10ms", "", "near"},
		{"g", "1s", "", "far liar near"},
		{"g", "5ms", "", ""},
		{"other", "", "", ""},
		{"", "", "jp, FR", "far"},
		{"g", "", "JP", ""},
	} {
		for _, how := range []method{byShortlist, byLadder, unsteered} {
			job := newJob().SetMeta(nomad.NearMeta, tc.near).SetMeta(nomad.WithinMeta, tc.within).SetMeta(nomad.CountryMeta, tc.country)
			job.Namespace = new("acme")
			g, err := stateOf(job, job.TaskGroups[0], nil)
			if err == nil {
				err = m.placeGroup(g, how, nodes, false)
			}
			if s := nomad.ShortlistOf(g.group); err != nil || s == nil || !s.Located || strings.Join(s.Hosts, " ") != tc.want {
				t.Errorf("%+v by method %d: got %+v, %v", tc, how, s, err)
			}
			waitsForEver := tc.want == "" && how != byShortlist
			if err := checkConfined(job, g.group, how); (err != nil) != waitsForEver {
				t.Errorf("%+v by method %d: got the refusal %v", tc, how, err)
			}
		}
	}
}

func TestAShortlistDoesNotOutliveItsLocation(t *testing.T) {
	stored := newJob().SetMeta(nomad.NearMeta, "g")
	setShortlist(stored.TaskGroups[0], &nomad.Shortlist{Hosts: []string{"near"}, Located: true})
	for near, want := range map[string]bool{"g": true, "other": false, "": false} {
		job := newJob().SetMeta(nomad.NearMeta, near)
		copyPlacement(job, stored)
		if kept := nomad.ShortlistOf(job.TaskGroups[0]) != nil; kept != want {
			t.Errorf("near %q: the shortlist is kept: %t", near, kept)
		}
	}
}

func TestNearnessWidensUntilTheGroupFits(t *testing.T) {
	m, nodes := locatedMarket(t)
	for count, want := range map[int]string{1: "{30 2 1 30 3e+08}", 2: "{30 2 1 30 7e+08}", 3: "{150 3 0 150 9e+08}", 4: "{0 0 3 0 0}"} {
		job := newJob().Constrain(api.NewConstraint("", api.ConstraintDistinctHosts, "true"))
		job.TaskGroups[0].Count = &count
		need, err := nomad.NeedOf(job, job.TaskGroups[0])
		if err != nil {
			t.Fatal(err)
		}
		ranking, err := m.Rank(need, nodes, "acme")
		if got := fmt.Sprint(ranking.Near(need, "g", 30)); err != nil || got != want {
			t.Errorf("%d tasks: got %s, %v, want %s", count, got, err, want)
		}
	}
}

func TestACronJobsHostsAreRenewed(t *testing.T) {
	m, nodes := locatedMarket(t)
	for listed, want := range map[string]string{"near": "near", "gone": "liar near", "far liar near": "liar near"} {
		job := newJob().SetMeta(nomad.NearMeta, "g").AddPeriodicConfig(&api.PeriodicConfig{})
		job.Namespace = new("acme")
		setShortlist(job.TaskGroups[0], &nomad.Shortlist{Hosts: strings.Fields(listed), Located: true})
		g, err := stateOf(job, job.TaskGroups[0], nil)
		if err != nil {
			t.Fatal(err)
		}
		changed, err := m.refresh(&storedJob{Job: job}, g, nodes)
		if got := strings.Join(nomad.ShortlistOf(g.group).Hosts, " "); err != nil || got != want || changed != (listed != want) {
			t.Errorf("with %q: got %q, changed %t, %v", listed, got, changed, err)
		}
	}
}
