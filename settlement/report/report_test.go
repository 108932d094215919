package report_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Random reports of a random history agree with the bills and the ledger, whichever part of
// the index is in memory, and across restarts.
func TestReportsAgreeWithBillsAndBalances(t *testing.T) {
	testkit.Slow(t)
	for seed, batchMax := range []int{25, 70, 100_000} {
		t.Run(fmt.Sprint("batches of ", batchMax), func(t *testing.T) {
			w, r := newWorld(t), rand.New(rand.NewPCG(uint64(seed), 1))
			for range 4 {
				testkit.NoError(t, w.index.Close())
				w.openIndex()
				w.index.SetBatchMax(batchMax)
				testkit.NoError(t, w.index.SkipSync(t.Context()))
				for range 15 {
					w.live(r, 6)
					w.checkReport(w.randomRequest(r))
				}
				w.checkLedger()
				w.checkBalances()
				testkit.NoError(t, w.index.Verify(t.Context()))
			}
		})
	}
}

func (w *world) randomRequest(r *rand.Rand) *joulev1.GetReportRequest {
	maybe := func(names ...string) string { return pick(r, []string{"", "", pick(r, names)}) }
	days := int(w.now.Sub(beginning).Hours() / 24)
	first := beginning.AddDate(0, 0, r.IntN(days+1)-2)
	q := &joulev1.GetReportRequest{Customer: maybe(customers...), Job: maybe(jobs[:4]...), Supplier: maybe(suppliers...), Top: r.Uint32N(3),
		FirstDay: first.Format(time.DateOnly), LastDay: first.AddDate(0, 0, r.IntN(70)).Format(time.DateOnly)}
	if q.Supplier == "" {
		q.Host = maybe(hosts...)
	}
	q.By = slices.DeleteFunc([]string{pick(r, []string{"day", "month"}), "customer", "job", "supplier", "host"}, func(string) bool { return r.IntN(5) < 3 })
	return q
}

// figures are the sums that both a report and a bill have.
type figures struct{ charged, paid, fee, refunded, cpu int64 }

func figuresOf(s *joulev1.ReportSums) figures {
	return figures{s.ChargedNusd, s.PaidNj, s.FeeNj, s.RefundedNusd + s.RefundedNj, int64(s.Usage.CpuMs)}
}

func (f *figures) add(o figures) {
	*f = figures{f.charged + o.charged, f.paid + o.paid, f.fee + o.fee, f.refunded + o.refunded, f.cpu + o.cpu}
}

func (w *world) checkReport(q *joulev1.GetReportRequest) {
	got := w.report(q)
	var parts figures
	groups := map[[4]string]bool{}
	for _, row := range got.Rows {
		if parts.add(figuresOf(row.Sums)); row.Others {
			continue
		}
		groups[[4]string{row.Customer, row.Job, row.Supplier, row.Host}] = true
		if want := w.billed(q, row); figuresOf(row.Sums) != want {
			w.t.Fatalf("%v: got row %v, the bills have %+v", q, row, want)
		}
	}
	whole := w.report(&joulev1.GetReportRequest{Customer: q.Customer, Job: q.Job, Supplier: q.Supplier, Host: q.Host, FirstDay: q.FirstDay, LastDay: q.LastDay})
	if want := w.billed(q, &joulev1.ReportRow{}); parts != want || figuresOf(got.Total) != want || !proto.Equal(got.Total, whole.Total) {
		w.t.Fatalf("%v: rows add up to %+v, total %v, unsplit %v, the bills have %+v", q, parts, got.Total, whole.Total, want)
	}
	if q.Top > 0 && len(groups) > int(q.Top) {
		w.t.Fatalf("%v: got %d groups", q, len(groups))
	}
}

// billed sums the lines of bills that belong in a row.
func (w *world) billed(q *joulev1.GetReportRequest, row *joulev1.ReportRow) (sum figures) {
	first, _ := time.Parse(time.DateOnly, q.FirstDay)
	last, _ := time.Parse(time.DateOnly, q.LastDay)
	from, to := first.UnixMilli(), last.AddDate(0, 0, 1).UnixMilli()
	if day, err := time.Parse(time.DateOnly, row.Period); err == nil {
		from, to = day.UnixMilli(), day.AddDate(0, 0, 1).UnixMilli()
	} else if month, err := time.Parse("2006-01", row.Period); err == nil {
		from, to = max(from, month.UnixMilli()), min(to, month.AddDate(0, 1, 0).UnixMilli())
	}
	for _, c := range customers {
		if c != cmp.Or(row.Customer, q.Customer, c) {
			continue
		}
		// A bill leaves out leases that had ended before its period, though they may have
		// been converted in it. The difference of two bills from the beginning has those too.
		for sign, end := range map[int64]int64{1: to, -1: from} {
			for _, l := range w.bill(&joulev1.GetBillRequest{Customer: c, Job: q.Job, ToUnixMs: end}, q, row) {
				sum.add(figures{paid: sign * l.PaidNj, fee: sign * l.FeeNj})
			}
		}
		for _, l := range w.bill(&joulev1.GetBillRequest{Customer: c, Job: q.Job, FromUnixMs: from, ToUnixMs: to}, q, row) {
			sum.add(figures{charged: l.ChargedNusd, refunded: l.Refunded, cpu: int64(l.Billed.CpuMs)})
		}
	}
	return sum
}

func (w *world) bill(r *joulev1.GetBillRequest, q *joulev1.GetReportRequest, row *joulev1.ReportRow) []*joulev1.Lease {
	b, err := w.api.GetBill(w.t.Context(), r)
	testkit.NoError(w.t, err)
	return slices.DeleteFunc(b.Leases, func(l *joulev1.Lease) bool {
		job := strings.TrimSuffix(l.Job, "/dispatch-1")
		return job != cmp.Or(row.Job, job) || l.Supplier != cmp.Or(row.Supplier, q.Supplier, l.Supplier) || l.Host != cmp.Or(row.Host, q.Host, l.Host)
	})
}

// checkLedger compares the report of all time with the ledger's leases.
func (w *world) checkLedger() {
	w.t.Helper()
	got := w.report(&joulev1.GetReportRequest{}).Total
	want := proto.CloneOf(got)
	want.ChargedNusd, want.FeeNusd, want.PaidNj, want.FeeNj, want.Leases = 0, 0, 0, 0, 0
	for id := w.ledger.NextLease(0); id <= w.ledger.LeaseCount(); id = w.ledger.NextLease(id) { // a recovery skips numbers
		want.Leases++
	}
	usage := new(joulev1.Totals).Vector()
	all, err := w.api.ListLeases(w.t.Context(), &joulev1.ListLeasesRequest{})
	testkit.NoError(w.t, err)
	for _, l := range all.Leases {
		want.ChargedNusd += l.ChargedNusd
		want.FeeNusd += l.ChargedNusd * int64(l.FeePpm) / 1_000_000
		want.PaidNj += l.PaidNj
		want.FeeNj += l.FeeNj
		for i, n := range l.Billed.Vector() {
			usage[i] += n
		}
	}
	if want.Usage = joulev1.NewTotals(usage); !proto.Equal(got, want) || got.ChargedNusd == 0 {
		w.t.Errorf("got %v, the ledger has %v", got, want)
	}
}

func (w *world) checkBalances() {
	balance := func(name string) int64 {
		dollars, _ := w.ledger.AccountByName(name, ledger.USD)
		joules, _ := w.ledger.AccountByName(name, ledger.JOULE)
		return dollars.Balance + joules.Balance // each party has one of them
	}
	for _, c := range customers {
		s := w.report(&joulev1.GetReportRequest{Customer: c}).Total
		if spent := 500_000*usd - balance("customer/"+c) - balance("hold/"+c); spent != cmp.Or(s.ChargedNj, s.ChargedNusd)-s.RefundedNusd-s.RefundedNj {
			w.t.Errorf("%s has spent %d, got %v", c, spent, s)
		}
	}
	for _, name := range suppliers {
		if s := w.report(&joulev1.GetReportRequest{Supplier: name}).Total; balance("supplier/"+name) != s.PaidNj-s.TakenBackNj {
			w.t.Errorf("%s has %d, got %v", name, balance("supplier/"+name), s)
		}
	}
}

// The kept journals have every kind of entry, with pools, extra dimensions and paused conversion.
func TestJournalsOfEveryVersion(t *testing.T) {
	kept, err := filepath.Glob("../audit/testdata/version-*/journal")
	if len(kept) == 0 {
		t.Fatal("no kept journals: ", err)
	}
	for _, from := range kept {
		dir := t.TempDir()
		testkit.NoError(t, os.CopyFS(dir, os.DirFS(from)))
		w := openWorld(t, dir)
		for b, err := range w.journal.Blocks(1) {
			testkit.NoError(t, err)
			for i := range b.Envelopes {
				w.ledger.Apply(b.Time, &b.Envelopes[i])
			}
		}
		w.checkLedger()
	}
}

func TestBadRequests(t *testing.T) {
	w := newWorld(t)
	for want, r := range map[string]*joulev1.GetReportRequest{
		`got "week"`:                     {By: []string{"week"}},
		`by: got "job" twice`:            {By: []string{"job", "job"}},
		"by: want day or month":          {By: []string{"day", "month"}},
		`got "2026-02-30"`:               {FirstDay: "2026-02-30"},
		"last_day: 2026-01-01 is before": {FirstDay: "2026-01-02", LastDay: "2026-01-01"},
		`customer "nobody"`:              {Customer: "nobody"},
		`host "h2" of supplier "west"`:   {Supplier: "west", Host: "h2"},
		`ask for "etl"`:                  {Job: "etl/dispatch-1"},
		"top: at most 1000":              {Top: 1001},
	} {
		if _, err := w.api.GetReport(t.Context(), r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %s", r, err, want)
		}
	}
}
