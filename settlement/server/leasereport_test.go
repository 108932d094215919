package server_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/attest"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
)

// evidenceStore stands for Nomad's variables, and refuses what is too large for one.
type evidenceStore struct{ sync.Map }

func (s *evidenceStore) PutEvidence(_ context.Context, namespace, name, sealed string) error {
	if len(sealed) > 64<<10-len("sealed") {
		return fmt.Errorf("a variable of %d bytes", len(sealed))
	}
	s.Store(namespace+"/"+name, sealed)
	return nil
}

func (s *evidenceStore) Evidence(_ context.Context, namespace, name string) (string, error) {
	sealed, _ := s.Load(namespace + "/" + name)
	text, _ := sealed.(string)
	return text, nil
}

func (*evidenceStore) Program(context.Context, string, string) (string, []string, error) {
	return "registry.example/embed:3", append([]string{"embed"}, slices.Repeat([]string{"--long"}, 2000)...), nil
}

func (s *evidenceStore) all() (sealed []string) {
	for _, value := range s.Range {
		sealed = append(sealed, value.(string))
	}
	return sealed
}

// reporting returns a server with a lease, and the key that its gateways would get.
func reporting(t *testing.T) (f *fixture, store *evidenceStore, key attest.Key, lease uint64) {
	f = &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}}
	f.configure = func(cfg *server.Config) { key = cfg.SecretsKey.Derive("joule attestations v1") }
	f.open()
	t.Cleanup(f.close)
	f.world()
	return f, &f.evidence, key, f.openLease().LeaseId
}

func wrongAnswer(t *testing.T, key attest.Key, lease uint64, request, response string) *joulev1.WrongAnswer {
	in, out := sha256.Sum256([]byte(request)), sha256.Sum256([]byte(response))
	text, err := key.Sign(&joulev1.Attestation{LeaseId: lease, Method: "POST", Uri: "/", Status: 200, RequestSha256: in[:], ResponseSha256: out[:]})
	if err != nil {
		t.Fatal(err)
	}
	return &joulev1.WrongAnswer{Attestation: text, Request: []byte(request), Response: []byte(response), Expected: []byte("right")}
}

func reportRequest(key string, lease uint64, answers ...*joulev1.WrongAnswer) *joulev1.ReportLeaseRequest {
	return &joulev1.ReportLeaseRequest{Key: key, LeaseId: lease, Customer: "acme", Why: "zeros", Evidence: &joulev1.LeaseEvidence{Answers: answers}}
}

func TestF8_InventedAnswersAreRefused(t *testing.T) {
	f, store, key, lease := reporting(t)
	changed := func(change func(*joulev1.WrongAnswer)) []*joulev1.WrongAnswer {
		answer := wrongAnswer(t, key, lease, "input", "answer")
		change(answer)
		return []*joulev1.WrongAnswer{answer}
	}
	for want, answers := range map[string][]*joulev1.WrongAnswer{
		"answers[0].attestation: no gateway": {wrongAnswer(t, attest.Key("the customer's own"), lease, "input", "answer")},
		"attestation: no gateway":            changed(func(a *joulev1.WrongAnswer) { a.Attestation = "" }),
		"lease L2 gave this answer":          {wrongAnswer(t, key, lease+1, "input", "answer")},
		"answers[0].request":                 changed(func(a *joulev1.WrongAnswer) { a.Request = []byte("other") }),
		"answers[0].response":                changed(func(a *joulev1.WrongAnswer) { a.Response = []byte{} }),
		"want at most 8":                     slices.Repeat(changed(func(*joulev1.WrongAnswer) {}), 9),
		"leave out the large bodies":         {wrongAnswer(t, key, lease, strings.Repeat("x", joulev1.EvidenceBytesMax), "")},
	} {
		_, err := f.api.ReportLease(t.Context(), reportRequest("k", lease, answers...))
		if reason(err) != joulev1.ErrorReason_ERROR_REASON_INVALID || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
	}
	fines, err := f.api.ListFines(t.Context(), &joulev1.ListFinesRequest{})
	f.ok(err)
	if len(fines.Fines) > 0 || len(store.all()) > 0 {
		t.Errorf("refused reports left %v, and %d variables", fines.Fines, len(store.all()))
	}
}

func TestF7_AReportKeepsItsEvidence(t *testing.T) {
	f, store, key, lease := reporting(t)
	ctx := t.Context()
	large := wrongAnswer(t, key, lease, strings.Repeat("private ", joulev1.EvidenceBytesMax/8-60), "")
	hashOnly := wrongAnswer(t, key, lease, "input", "answer")
	hashOnly.Request, hashOnly.Response = nil, nil
	for range 2 { // the second is a repeat
		resp, err := f.api.ReportLease(ctx, reportRequest("k", lease, large, hashOnly))
		f.ok(err)
		if fine := resp.Fine; fine.Id != 1 || fine.State != "reported" || !fine.HoldsEarnings || fine.Claim != "zeros" {
			t.Fatalf("got %v", fine)
		}
	}
	if _, err := f.api.ReportLease(ctx, reportRequest("other", lease)); reason(err) != joulev1.ErrorReason_ERROR_REASON_EXISTS {
		t.Errorf("a second report: got %v", err)
	}
	if sealed := store.all(); len(sealed) != 1 || strings.Contains(sealed[0], "private") {
		t.Errorf("got %d variables, want one that is encrypted", len(sealed))
	}
	resp, err := f.api.GetReportEvidence(ctx, &joulev1.GetReportEvidenceRequest{FineId: 1})
	f.ok(err)
	got := resp.Evidence
	if got.Image != "registry.example/embed:3" || got.Command[len(got.Command)-1] != "…" || len(got.Answers) != 2 {
		t.Fatalf("got image %q and %d answers", got.Image, len(got.Answers))
	}
	if string(got.Answers[0].Request) != string(large.Request) || got.Answers[0].Response == nil || got.Answers[1].Response != nil {
		t.Error("a body has changed, or an empty one isn't told from one that was left out")
	}
	for supplier, want := range map[string]string{"": "report_waits", "lab": "lease_reported"} {
		alerts, err := f.api.ListAlerts(ctx, &joulev1.ListAlertsRequest{Supplier: supplier})
		f.ok(err)
		if !slices.ContainsFunc(alerts.Alerts, func(a *joulev1.Alert) bool { return a.Code == want }) {
			t.Errorf("got %v, want the alert %s", alerts.Alerts, want)
		}
	}
}

func TestU10_WrongCPUTimeStaysWithinATypedCap(t *testing.T) {
	const wallMs, capNUSD = 900, 100_000_000
	f := start(t)
	f.world()
	f.record(&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 10e6, CPU: 40e6}})
	f.record(&ledger.RecordMeasurement{Host: "h1", Speed: 1000, Throughput: 8000, MemoryMiB: 16 << 10})
	task := f.allocs.tasks["a1"]
	task.MilliCores, task.Demand = 8000, nomad.Demand{Reserved: 0.04, Cores: 1}
	task.Cap = nomad.PriceCap{Active: capNUSD}
	lease := f.openLease()
	if got := lease.GetAllowanceNusdPerHour(); got != 90e6 {
		t.Errorf("the host is told an allowance of %d, want the cap less the base price", got)
	}
	s, err := f.connect("h1", "crowd", f.key)
	f.ok(err)
	r := record(lease.LeaseId, 1, wallMs)
	r.Active.CPUMs = 8 * wallMs
	batch := s.batch(r)
	s.send(batch, s.sign(batch))

	explained, err := f.api.ExplainLease(t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: lease.LeaseId})
	f.ok(err)
	got := explained.Lease
	if want := int64(capNUSD * wallMs / 3_600_000); got.ChargedNusd != want || explained.RecomputedNusd != fmt.Sprint(want) || !slices.Equal(got.Bounds, []string{"cap"}) {
		t.Errorf("charged %d, recomputed %s, with bounds %v; want %d and the bound cap", got.ChargedNusd, explained.RecomputedNusd, got.Bounds, want)
	}
}

func TestU10_AStrictCapHoldsOnStandby(t *testing.T) {
	const wallMs, standbyCap = 900, 60_000_000
	f := start(t)
	f.world()
	f.record(&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 10e6, CPU: 40e6}, StandbyPercent: 50})
	f.record(&ledger.RecordMeasurement{Host: "h1", Speed: 1000, Throughput: 8000, MemoryMiB: 16 << 10})
	task := f.allocs.tasks["a1"]
	task.Slots, task.Count = 1, 2
	task.MilliCores, task.Demand = 8000, nomad.Demand{Reserved: 0.04, Cores: 1}
	task.Cap = nomad.PriceCap{Active: 400_000_000, Standby: standbyCap}
	lease := f.openLease()
	if active, standby := lease.GetAllowanceNusdPerHour(), lease.GetStandbyAllowanceNusdPerHour(); active != 390e6 || standby != 110e6 {
		t.Errorf("the host is told allowances of %d and %d, want each cap at the full prices, less the base price", active, standby)
	}
	s, err := f.connect("h1", "crowd", f.key)
	f.ok(err)
	batch := s.batch(ledger.Record{Lease: ledger.LeaseID(lease.LeaseId), Seq: 1, Epoch: lease.Epoch, Known: ledger.KnownAll,
		Standby: ledger.Totals{WallMs: wallMs, CPUMs: 8 * wallMs}})
	s.send(batch, s.sign(batch))

	explained, err := f.api.ExplainLease(t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: lease.LeaseId})
	f.ok(err)
	if got, want := explained.Lease, int64(standbyCap*wallMs/3_600_000); got.ChargedNusd != want || got.GetStandbyCapNusdPerHour() != standbyCap {
		t.Errorf("got %v, want a charge of %d nUSD", got, want)
	}
}
