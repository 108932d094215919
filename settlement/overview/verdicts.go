package overview

import (
	"context"
	"fmt"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// verdictNews is for how long a customer is shown how its report has ended.
const verdictNews = 3 * day

// verdictAlerts adds the recent decisions on a customer's reports.
func (o *Overview) verdictAlerts(ctx context.Context, a *alerts, c ledger.Customer) error {
	var verdicts []*joulev1.Alert
	var id ledger.FineID
	now := o.now()
	err := o.scan(ctx, func(l *ledger.Ledger) bool {
		id = l.NextReportOf(c.ID, id)
		f, exists := l.Fine(id)
		if !exists {
			return false
		}
		hasEnded := f.State >= ledger.FineFinal
		if f.State == ledger.FineProposedState || hasEnded && between(f.Ends, now) >= verdictNews {
			return true
		}
		supplier, _ := l.SupplierByID(f.Plan.Supplier)
		code, text, advice := verdictOf(&f, supplier.Name)
		verdicts = append(verdicts, alert(code, warning, &joulev1.Target{Kind: "fine", Customer: c.Name, Number: uint64(id)}, text, advice))
		return true
	})
	fold(a, verdicts, func(v *joulev1.Alert) *joulev1.Alert { return v }, func(all *joulev1.Alert) {
		all.Code, all.Target = "reports_decided", &joulev1.Target{Kind: "customer", Customer: c.Name}
		all.Text, all.Advice = number(len(verdicts))+" of your reports were decided.", "`joule fine list` lists them."
	})
	return err
}

func verdictOf(f *ledger.Fine, supplier string) (code, text, advice string) {
	report := fmt.Sprintf("Your report of lease L%d", f.Case.Lease)
	exclude := fmt.Sprintf("`--not-suppliers %s` keeps a job away from that supplier.", supplier)
	refund := amount(f.Plan.Remedy, ledger.JOULE)
	switch f.State {
	case ledger.FineVoided:
		return "report_rejected", fmt.Sprintf("%s was rejected: “%s”.", report, phrase(f.ByWhy)), exclude
	case ledger.FineLapsed:
		return "report_lapsed", report + " has lapsed without a decision.", exclude
	case ledger.FineFinal:
		if f.Plan.Remedy == 0 {
			return "report_final", fmt.Sprintf("%s is final, but the fine of %s left nothing to refund.", report, supplier), exclude
		}
		return "report_final", fmt.Sprintf("%s is final: %s was fined, and %s were refunded to you.", report, supplier, refund), "`joule bill` shows the refund. " + exclude
	}
	return "report_upheld", fmt.Sprintf("%s was upheld. Unless %s appeals successfully, %s are refunded on %s.", report, supplier, refund, moment(f.Ends)), exclude
}
