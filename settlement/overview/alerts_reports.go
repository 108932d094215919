package overview

import (
	"context"
	"fmt"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

func claimOf(f *ledger.Fine) string { return strings.TrimSuffix(phrase(f.Report.Claim), ".") }

// reportAlerts adds the customers' reports that no operator has decided on.
func (q *queues) reportAlerts(a *alerts, l *ledger.Ledger) {
	fold(a, q.reports, func(id ledger.FineID) *joulev1.Alert {
		f, _ := l.Fine(id)
		supplier, _ := l.SupplierByID(f.Plan.Supplier)
		customer, _ := l.CustomerByID(f.Plan.Customer)
		return alert("report_waits", warning, &joulev1.Target{Kind: "fine", Supplier: supplier.Name, Number: uint64(id)},
			fmt.Sprintf("%s reports lease L%d of %s: “%s”.", customer.Name, f.Case.Lease, supplier.Name, claimOf(&f)),
			fmt.Sprintf("Look at `joule fine evidence %d`, then run `joule fine uphold %[1]d` or `joule fine void %[1]d`. The report lapses on %s.", id, moment(f.Ends)))
	}, func(all *joulev1.Alert) {
		all.Text, all.Advice = number(len(q.reports))+" reports of leases wait for a decision.", "`joule fine list --open` lists them."
	})
}

// reportedAlerts adds the undecided reports that a supplier hasn't answered.
func (o *Overview) reportedAlerts(ctx context.Context, a *alerts, s ledger.Supplier) error {
	var unanswered []ledger.Fine
	now := o.now()
	err := o.eachOpenFine(ctx, func(f *ledger.Fine) {
		undecided := f.IsReport() && f.State == ledger.FineProposedState && f.Ends > now
		if undecided && f.Plan.Supplier == s.ID && f.Report.Answer == "" {
			unanswered = append(unanswered, *f)
		}
	})
	fold(a, unanswered, func(f ledger.Fine) *joulev1.Alert {
		return alert("lease_reported", warning, &joulev1.Target{Kind: "fine", Supplier: s.Name, Number: uint64(f.ID)},
			fmt.Sprintf("A customer reports wrong results from lease L%d: “%s”.", f.Case.Lease, claimOf(&f)),
			fmt.Sprintf("`joule fine evidence %d` shows the results. Answer with `joule fine answer %[1]d --why TEXT` before operators decide.", f.ID))
	}, func(all *joulev1.Alert) {
		all.Text = "Customers report wrong results from " + number(len(unanswered)) + " leases."
		all.Advice, all.Target = "`joule fine list --open` lists them.", &joulev1.Target{Kind: "stake", Supplier: s.Name}
	})
	return err
}
