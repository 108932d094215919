package server

import (
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

func TestATestTaskWithoutMemoryNamesTheChallenge(t *testing.T) {
	for _, c := range []struct {
		lacking   string
		provedMiB uint32
		want      bool
	}{{"memory", 1024, true}, {"memory", 0, false}, {"cpu", 1024, false}} {
		detail := nomad.Missing(map[string]*api.AllocationMetric{"test": {NodesEvaluated: 1, NodesExhausted: 1, DimensionExhausted: map[string]int{c.lacking: 1}}})
		if got := explainMemoryCap(detail, &ledger.HostRecord{MemoryMiB: c.provedMiB}); strings.Contains(got, "at most 1536 MiB") != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestAFailedTestTaskStaysFailedWhenNomadForgetsIt(t *testing.T) {
	short, whole := ledger.Lease{ID: 1, Reason: ledger.CloseFinished}, ledger.Lease{ID: 1, Reason: ledger.CloseFinished}
	short.Billed.WallMs, whole.Billed.WallMs = 20, 3000
	for _, c := range []struct {
		inNomad string
		lease   *ledger.Lease
		want    string
	}{{"none", &short, "failed"}, {"none", &whole, "paid"}, {"failed", &whole, "failed"}, {"pending", &short, "pending"}, {"none", &ledger.Lease{}, "none"}} {
		if got := withLease(&joulev1.TestTask{State: c.inNomad}, c.lease).State; got != c.want {
			t.Errorf("%s in Nomad, after %d ms: got %s, want %s", c.inNomad, c.lease.Billed.WallMs, got, c.want)
		}
	}
}
