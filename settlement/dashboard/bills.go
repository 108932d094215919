package dashboard

import (
	"fmt"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/invoice"
)

func billsPage(v *visit) page {
	months := call(v, v.api.GetReport, &joulev1.GetReportRequest{Customer: v.Customer, By: []string{"month"}})
	invoices := call(v, v.api.ListInvoices, &joulev1.ListInvoicesRequest{Customer: v.Customer}).Invoices
	slices.Reverse(months.Rows)
	slices.Reverse(invoices)
	reports, earlier := newest(v, func(after uint32) ([]*joulev1.Fine, bool) {
		r, _ := attempt(v, v.api.ListFines, &joulev1.ListFinesRequest{Customer: v.Customer, AfterId: after}) // not for cashiers
		return r.GetFines(), r.GetMore()
	})
	return page{template: "bills", Title: "Bills", Section: "Bills", Live: true, data: data{
		"Fines": reports, "Earlier": earlier,
		"Months":   months,
		"PayURL":   v.addMoneyURL(v.customerSummary()),
		"Invoices": invoices,
		"Payments": call(v, v.api.ListPayments, &joulev1.ListPaymentsRequest{Customer: v.Customer}),
	}}
}

func billPage(v *visit) page {
	period := v.r.PathValue("month")
	from := v.month(period)
	to := from.AddDate(0, 1, 0)
	byJob := &joulev1.GetReportRequest{Customer: v.Customer, By: []string{"job"}, Top: reportGroups}
	byJob.FirstDay, byJob.LastDay = daysOf(from)
	return page{template: "bill", Title: "Bill of " + v.Customer + " for " + periodName(period), Section: "Bills", data: data{
		"Period": period, "Over": !v.Now.Before(to),
		"Jobs": call(v, v.api.GetReport, byJob),
		"Bill": call(v, v.api.GetBill, &joulev1.GetBillRequest{Customer: v.Customer, FromUnixMs: from.UnixMilli(), ToUnixMs: to.UnixMilli(),
			PageSize: rowsPerPage, AfterId: number[uint64](v, "after")}),
	}}
}

func invoicePage(v *visit) page {
	issued := call(v, v.api.GetInvoice, &joulev1.GetInvoiceRequest{Number: number[uint64](v, "number")}).Invoice
	if v.err != nil {
		return page{}
	}
	document, err := invoice.Fragment(issued)
	v.Customer, v.err = issued.Customer, err
	return page{template: "invoice", Title: invoice.Title(issued), Section: "Bills", data: data{"Document": document}}
}

// leasePage shows one task's charge with its arithmetic, to its customer or its supplier.
func leasePage(v *visit) page {
	id := number[uint64](v, "number")
	explained := call(v, v.api.ExplainLease, &joulev1.ExplainLeaseRequest{LeaseId: id, AfterSeq: number[uint64](v, "after"), PageSize: overviewRows})
	return page{template: "lease", Title: fmt.Sprintf("Lease L%d", id), Live: true, data: data{"Explained": explained, "Log": v.taskLog(id)}}
}

// otherUsage names what a lease was charged for beside the usage that a bill has columns for.
func otherUsage(l *joulev1.Lease) string {
	var parts []string
	for i := dimension.Memory; i < dimension.Count; i++ {
		used := l.Billed.Vector()[i] + l.Standby.Vector()[i]
		if d := &dimension.Table[i]; used > 0 && l.Prices.Vector()[i] > 0 {
			parts = append(parts, fmt.Sprintf("%s %s of %s", digits(used), d.Unit.Symbol, d.Name))
		}
	}
	return strings.Join(parts, ", ")
}

// reportLease opens a case on the customer's word. Attested answers come from `joule map` or `joule lease report`.
func reportLease(v *visit) {
	call(v, v.api.ReportLease, &joulev1.ReportLeaseRequest{Key: v.Field("key"), LeaseId: number[uint64](v, "number"), Why: v.Field("why")})
}
