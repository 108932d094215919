package server_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/wire"
)

// askForLease has host h1 ask for a lease for a task of 64 cores. It returns the lease's resources, or why it was refused.
func (f *fixture) askForLease(change func(*nomad.Task)) (granted ledger.Resources, refusal string) {
	alloc := rand.Text()
	task := &nomad.Task{Namespace: "acme", Job: alloc, Group: "g", Name: "main", Host: "h1", MilliCores: 64_000, MemoryMiB: 64}
	change(task)
	f.allocs.tasks[alloc] = task
	auth := signed(f.key, "h1", "OpenLease", wire.OpenLeaseBody(alloc, "main", "i1"), time.Now())
	resp, err := f.hosts().OpenLease(f.t.Context(), &joulev1.OpenLeaseRequest{Auth: auth, AllocId: alloc, Task: "main", Invocation: "i1"})
	if err != nil {
		return granted, err.Error()
	}
	f.ok(f.node.ReadHere(func(l *ledger.Ledger) {
		lease, _ := l.Lease(ledger.LeaseID(resp.LeaseId))
		granted = lease.Resources
	}))
	return granted, ""
}

func (f *fixture) record(cmd ledger.Command) {
	res, err := f.node.Submit(f.t.Context(), ledger.Envelope{Key: rand.Text(), Command: cmd})
	f.ok(err)
	f.ok(res.Err())
}

func TestH1_ALeaseClaimsWhatWasProved(t *testing.T) {
	f := start(t)
	f.world()
	f.record(&ledger.RecordMeasurement{Host: "h1", Speed: 1000, Throughput: 4000, MemoryMiB: 24 << 10, GPUs: []ledger.GPUCard{{Model: "L4"}}})
	if granted, refusal := f.askForLease(func(*nomad.Task) {}); granted.MilliCores != 8000 {
		t.Errorf("a host with 4 proved cores got %+v, %q", granted, refusal)
	}
	for want, change := range map[string]func(*nomad.Task){
		"has proved memory":         func(task *nomad.Task) { task.MemoryMiB = 500 << 10 },
		"hasn't reported that card": func(task *nomad.Task) { task.Devices, task.Cards = []string{"GPU-1"}, []string{"H100"} },
	} {
		if _, refusal := f.askForLease(change); !strings.Contains(refusal, want) {
			t.Errorf("got %q, want %q", refusal, want)
		}
	}
	f.record(&ledger.SetQuarantine{Host: "h1", State: ledger.Quarantined})
	if _, refusal := f.askForLease(func(*nomad.Task) {}); !strings.Contains(refusal, "quarantined") {
		t.Errorf("a quarantined host got %q", refusal)
	}
}

func TestH4_NoLeaseOpensAboveThePriceCap(t *testing.T) {
	f := start(t)
	f.world()
	f.record(&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 100e6, CPU: 200e6}, StandbyPercent: 50})
	for _, tc := range []struct {
		limit nomad.PriceCap
		want  string
	}{
		{nomad.PriceCap{Active: 300e6, Standby: 150e6}, ""},
		{nomad.PriceCap{Active: 299e6}, "asks 0.30 USD an hour for this task, and the job's price cap is 0.299 USD"},
		{nomad.PriceCap{Active: 300e6, Standby: 100e6}, "asks 0.15 USD an hour for this task on standby"},
	} {
		_, refusal := f.askForLease(func(task *nomad.Task) { task.Cap, task.Slots, task.Demand = tc.limit, 1, nomad.Demand{Cores: 1} })
		if !strings.Contains(refusal, tc.want) || (refusal == "") != (tc.want == "") {
			t.Errorf("%+v: got %q, want %q", tc.limit, refusal, tc.want)
		}
	}
}
