package sim

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	api "github.com/joulecloud/joule/settlement/server"
)

// bearer adds a person's token, which is the person's name.
type bearer struct {
	client *http.Client
	token  string
}

func (b bearer) Do(r *http.Request) (*http.Response, error) {
	r.Header.Set("Authorization", "Bearer "+b.token)
	return b.client.Do(r)
}

func (y *years) as(person string) joulev1connect.SettlementServiceClient {
	return joulev1connect.NewSettlementServiceClient(bearer{y.web.Client(), person}, y.web.URL)
}

// sameAnswer compares the two servers' answers, and returns one.
func sameAnswer[Req any, Res proto.Message](y *years, twin *api.Server, call func(*api.Server, context.Context, Req) (Res, error), r Req) Res {
	y.t.Helper()
	got, err := call(y.api, y.t.Context(), r)
	want, twinErr := call(twin, y.t.Context(), r)
	y.must(err, twinErr)
	if !proto.Equal(got, want) {
		y.t.Errorf("%T %v:\ngot  %.2000s\nwant %.2000s", r, r, fmt.Sprint(got), fmt.Sprint(want))
	}
	return got
}

func TestM17_ForgottenLeasesReadTheSame(t *testing.T) {
	const days, leases = 42, 12
	y := startYears(t, true)
	for number := range days {
		y.runDay(number, leases)
	}
	y.read(func(l *ledger.Ledger) {
		if _, forgotten := l.EntryOfRate(1); !forgotten || !l.Forgotten(5*leases) {
			t.Fatalf("the first rates and leases are kept: %d leases of %d", l.LeasesKept(), y.opened)
		}
	})
	y.checkOwners()
	y.checkLateRecord()
	y.correctForgotten()

	twin := y.neverForgetting()
	at := func(days int) int64 { return y.began.AddDate(0, 0, days).UnixMilli() + 10_000 } // while leases run
	for _, customer := range tenants {
		for _, job := range []string{"", "batch", "service", nomad.LabelledJob("batch", "00000003")} {
			for _, period := range [][2]int64{{0, 0}, {0, at(3)}, {at(2), at(4)}, {at(3), at(20)}, {at(39), 0}} {
				r := &joulev1.GetBillRequest{Customer: customer, Job: job, FromUnixMs: period[0], ToUnixMs: period[1], PageSize: 50}
				if lines := y.compareBills(twin, r); lines == 0 && job == "" {
					t.Errorf("bill %v is empty", r)
				}
			}
		}
		sameAnswer(y, twin, (*api.Server).GetBudget, &joulev1.GetBudgetRequest{Customer: customer, Job: "capped"})
		sameAnswer(y, twin, (*api.Server).ListLeases, &joulev1.ListLeasesRequest{Customer: customer, PageSize: 7})
	}
	sameAnswer(y, twin, (*api.Server).GetBudget, &joulev1.GetBudgetRequest{Customer: "acme", Job: nomad.LabelledJob("batch", "00000003")})
	sameAnswer(y, twin, (*api.Server).ListLeases, &joulev1.ListLeasesRequest{})
	sameAnswer(y, twin, (*api.Server).ListRates, &joulev1.ListRatesRequest{BeforeId: 2000, PageSize: 3000})
	for id := range uint64(2 * leases) {
		sameAnswer(y, twin, (*api.Server).ExplainLease, &joulev1.ExplainLeaseRequest{LeaseId: id + 1})
	}
	found, err := y.as("operator").Search(t.Context(), &joulev1.SearchRequest{Text: "L1"})
	if err != nil || len(found.Hits) == 0 || found.Hits[0].Title != "Lease L1" {
		t.Errorf("search: got %v, %v", found, err)
	}
	y.compareInvoices()
	y.restart()
	y.audit()
}

// checkOwners asks for forgotten leases as each customer and supplier.
func (y *years) checkOwners() {
	y.submit(&ledger.CreateSupplier{Name: "idle"})
	for supplier, own := range map[string]bool{"lab": true, "idle": false} {
		y.submit(&ledger.GrantAccess{Name: supplier, Role: ledger.RoleSupplier, Subject: supplier, Credentials: ledger.Credentials{TokenHash: sha256.Sum256([]byte(supplier))}})
		_, err := y.as(supplier).ListCorrections(y.t.Context(), &joulev1.ListCorrectionsRequest{LeaseId: 1})
		if own && err != nil || !own && connect.CodeOf(err) != connect.CodeNotFound {
			y.t.Errorf("supplier %s asks for a lease of lab: got %v", supplier, err)
		}
	}
	for id := range uint64(6) {
		r := &joulev1.ExplainLeaseRequest{LeaseId: id + 1}
		all, err := y.as("operator").ExplainLease(y.t.Context(), r)
		y.must(err)
		for _, customer := range tenants {
			_, err := y.as(customer).ExplainLease(y.t.Context(), r)
			if own := customer == all.Lease.Customer; own && err != nil || !own && connect.CodeOf(err) != connect.CodeNotFound {
				y.t.Errorf("%s asks for a lease of %s: got %v", customer, all.Lease.Customer, err)
			}
		}
	}
}

// withoutArchive is a journal whose old files can't be read, while its indexes can.
type withoutArchive struct{ *journal.Journal }

func (withoutArchive) Sums(context.Context, []ledger.LeaseID, ledger.Time) (*journal.Condensed, error) {
	return nil, errors.New("the archive is unreachable")
}

// draftInvoice leaves out the time of issue, which differs from call to call.
func draftInvoice(s *api.Server, ctx context.Context, r *joulev1.IssueInvoiceRequest) (*joulev1.IssueInvoiceResponse, error) {
	out, err := s.IssueInvoice(ctx, r)
	for _, invoice := range out.GetInvoices() {
		invoice.IssuedUnixMs = 0
	}
	return out, err
}

// compareInvoices drafts the invoices of the month of the forgotten leases, and of the month of
// their correction. Only the corrected lease's customer needs the archive for that.
func (y *years) compareInvoices() {
	y.runDay(50, leasesAtOnce) // so that February costs each customer a cent
	y.clock.Store(y.began.AddDate(0, 2, 1).UnixMilli())
	y.submit(&ledger.Tick{})
	twin := y.neverForgetting()
	offline := api.New(y.apiConfig, y.node, withoutArchive{y.node.Journal()}, y, slog.New(slog.DiscardHandler))
	corrected, err := y.api.ExplainLease(y.t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: 1})
	y.must(err)
	for _, customer := range tenants {
		r := &joulev1.IssueInvoiceRequest{Customer: customer, Seller: []string{"Joule"}, Buyer: []string{customer}, Draft: true,
			Tax: &joulev1.TaxRule{Name: "VAT", RatePpm: 190_000}}
		for _, month := range []string{"2030-01", "2030-02"} {
			r.Month = month
			if got := sameAnswer(y, twin, draftInvoice, r); len(got.Invoices) == 0 {
				y.t.Errorf("%s has no invoice for %s", customer, month)
			}
		}
		_, err := offline.IssueInvoice(y.t.Context(), r)
		if needsArchive := customer == corrected.Lease.Customer; needsArchive != (err != nil) {
			y.t.Errorf("the invoice of %s without the archive: got %v", customer, err)
		}
	}
}

func (y *years) checkLateRecord() {
	h := y.hosts[0]
	y.connect(h)
	statuses, err := h.report([]ledger.Record{{Lease: 1, Seq: 2, Epoch: 1, Known: ledger.KnownAll, Active: ledger.Totals{WallMs: 1e9}}})
	if err != nil || len(statuses) != 1 || statuses[0] != joulev1.RecordStatus_RECORD_STATUS_LEASE_CLOSED {
		y.t.Errorf("a late record: got %v, %v", statuses, err)
	}
	down, err := h.session.Receive()
	if stop := down.GetLeaseCommand(); stop.GetLeaseId() != 1 || stop.GetStop() != joulev1.StopReason_STOP_REASON_OPERATOR {
		y.t.Errorf("after a late record: got %v, %v, want a stop", down, err)
	}
	y.must(h.session.CloseRequest(), h.session.CloseResponse())
}

// correctForgotten refunds the first lease, and no more than it has cost.
func (y *years) correctForgotten() {
	operator := y.as("operator")
	lease, err := operator.ExplainLease(y.t.Context(), &joulev1.ExplainLeaseRequest{LeaseId: 1})
	y.must(err)
	for i, want := range []bool{true, false} {
		amount := []int64{lease.Lease.ChargedNusd, 1}[i]
		_, err := operator.CorrectLease(y.t.Context(), &joulev1.CorrectLeaseRequest{Key: fmt.Sprint("refund ", i), LeaseId: 1, Entry: lease.Entries[0].Seq, Why: "slow",
			Legs: []*joulev1.CorrectionLeg{{From: joulev1.Party_PARTY_TREASURY, To: joulev1.Party_PARTY_CUSTOMER, Currency: lease.Lease.PayIn, Amount: amount}}})
		if (err == nil) != want {
			y.t.Errorf("refund %d of %d: got %v", i+1, amount, err)
		}
	}
}
