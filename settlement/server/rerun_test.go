package server_test

import (
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/wire"
)

func TestBillOfALabelNamesReruns(t *testing.T) {
	f := start(t)
	f.world()
	for _, c := range []struct{ alloc, job, rerunOf string }{
		{"x1", "sweep/run-a", ""}, {"x2", "sweep/run-a", "x1"},
		{"x2", "sweep/run-a", ""}, // the host repeats its request after Nomad has forgotten x1
		{"x3", "sweep/run-b", ""}, {"x4", "sweep2/run-a", ""}, {"x5", "sweep/other", ""},
	} {
		f.allocs.mu.Lock()
		f.allocs.tasks[c.alloc] = &nomad.Task{Namespace: "acme", Job: c.job, RerunOf: c.rerunOf, Group: "g", Name: "main", Host: "h1", MilliCores: 2000, MemoryMiB: 64}
		f.allocs.mu.Unlock()
		_, err := f.hosts().OpenLease(t.Context(), &joulev1.OpenLeaseRequest{AllocId: c.alloc, Task: "main", Invocation: "i",
			Auth: signed(f.key, "h1", "OpenLease", wire.OpenLeaseBody(c.alloc, "main", "i"), time.Now())})
		f.ok(err)
	}
	r, err := f.api.GetBill(t.Context(), &joulev1.GetBillRequest{Customer: "acme", Job: "sweep"})
	f.ok(err)
	if l := r.Leases; len(l) != 3 || l[0].RerunOfAllocId != "" || l[1].RerunOfAllocId != "x1" || l[1].Group != "g" {
		t.Errorf("got %v", l)
	}
}
