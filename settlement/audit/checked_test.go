package audit

import (
	"fmt"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// checkedResults goes on with a lease whose usage its cap cuts. It is reported, and its supplier is fined.
func (w *world) checkedResults() *world {
	give := func(operator string, cmd ledger.Command) {
		w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), operator, cmd)).must(10)
	}
	give("ann", &ledger.CreateCustomer{Name: "checker", Namespace: "checker", PayIn: ledger.USD})
	give("ann", &ledger.BookOnce{Command: &ledger.Deposit{Customer: "checker", Currency: ledger.USD, Amount: 900_000_000, Ref: "checker"}})
	give("ann", &ledger.SetOffer{Host: "new-1", Prices: ledger.Prices{Base: usd, CPU: 4 * usd}})
	open := openLease("new-1", "checker", "capped")
	open.Cap = 2 * usd
	lease := w.do(open).must(10).l.LeaseCount()
	w.use("new-1", true, 900, 700, lease).must(1000)

	w.do(&ledger.ReportLease{Lease: lease, Customer: "checker", Hash: ledger.Hash{7}, Why: "zeros"}).must(10)
	report, _ := w.l.ReportOf(lease)
	supplier, _ := w.l.SupplierByID(report.Plan.Supplier)
	w.do(&ledger.AppealFine{Fine: report.ID, Supplier: supplier.Name, Why: "bad memory"}).must(10)
	give("ann", &ledger.ProposeFine{FineCase: report.Case, Operator: "ann", Why: "repeated"})
	give("bob", &ledger.ApproveFine{Fine: report.ID, Operator: "bob"})
	return w.do(&ledger.Tick{}).must(11 * minute)
}

func TestF7_CapsAndReportsPassTheAudit(t *testing.T) {
	w := fullScript()
	lease, _ := w.l.LeaseByKey("capped", "t", "1")
	report, _ := w.l.ReportOf(lease.ID)
	if lease.Bounds&ledger.BoundCap == 0 || report.State != ledger.FineFinal || report.Plan.Remedy == 0 {
		t.Fatalf("got bounds %b and %+v, want a lease that was cut and refunded", lease.Bounds, report)
	}
	if r := mustRun(t, write(t, w.blocks)); !r.OK() {
		t.Errorf("got findings %v", r.Findings)
	}
}

// The ledger's replay finds every change. These must also be found by the audit's own arithmetic.
func TestU10_TheAuditChecksCapsAndReports(t *testing.T) {
	for want, tamper := range map[string]func(ledger.Fact){
		"its cap allows": func(fact ledger.Fact) {
			if f, ok := fact.(*ledger.LeaseCapped); ok {
				f.Hourly /= 2
			}
		},
		"the schedule gives": func(fact ledger.Fact) {
			if f, ok := fact.(*ledger.FineIssued); ok && f.Plan.Reason == ledger.FineWrongResults {
				f.Plan.Amount++
			}
		},
		"is upheld by": func(fact ledger.Fact) {
			if f, ok := fact.(*ledger.FineProposed); ok && f.Reason == ledger.FineWrongResults {
				f.Evidence = []ledger.Evidence{{Entry: 1}}
			}
		},
	} {
		w := fullScript()
		for _, block := range w.blocks {
			for _, e := range block.Entries {
				tamper(e.Fact)
			}
		}
		if got := fmt.Sprint(mustRun(t, write(t, w.blocks)).Findings); !strings.Contains(got, want) {
			t.Errorf("got %.600s, want a finding with %q", got, want)
		}
	}
}
