package billing

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/internal/frame"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
)

// testCustomer pays for new hosts' test tasks with the operator's own money, so it needs no invoice.
const testCustomer = "joule-test"

// halfCent is the least amount, in nUSD, that an invoice shows as more than 0.00.
const halfCent = 5_000_000

// uninvoiced returns, by name, the customers who have charges or refunds in --month and no document in force for it.
func uninvoiced(in *frame.Invocation, issued []*joulev1.Invoice) (customers []string, _ error) {
	month, err := month(in)
	if err != nil {
		return nil, err
	}
	period := days{month.UnixMilli(), month.AddDate(0, 1, 0).UnixMilli()}
	resp, err := frame.Call(in, frame.Client.GetReport, &joulev1.GetReportRequest{FirstDay: period.first(), LastDay: period.last(), By: []string{"customer"}})
	invoiced := map[string]bool{testCustomer: true}
	for _, v := range issued {
		invoiced[v.Customer] = invoiced[v.Customer] || inForce(v)
	}
	for _, row := range resp.GetRows() {
		if s := row.GetSums(); !invoiced[row.Customer] && (s.GetChargedNusd() >= halfCent || s.GetRefundedNusd() != 0 || s.GetRefundedNj() != 0) {
			customers = append(customers, row.Customer)
		}
	}
	slices.Sort(customers)
	return customers, err
}

// listMonth lists a month's documents and names the customers who lack one, since an accountant
// would take the list for complete.
func listMonth(in *frame.Invocation, issued []*joulev1.Invoice) error {
	if err := printInvoiceList(in, issued); err != nil {
		return err
	}
	if missing, _ := uninvoiced(in, issued); len(missing) > 0 { // a role that may see no report still gets its list
		const shown = 5
		names := strings.Join(missing[:min(len(missing), shown)], ", ")
		if len(missing) > shown {
			names += " " + textfile.More(len(missing)-shown)
		}
		in.Hint("not invoiced yet: %s. Once the month is over, an operator adds --billing FILE", names)
	}
	return nil
}

// invoiceMonth drafts the documents that a month lacks, and with --yes issues them. It drafts all
// before it issues any, so that a fault in the file leaves no month half done.
func invoiceMonth(in *frame.Invocation, issued []*joulev1.Invoice) error {
	if month, _ := month(in); time.Now().Before(month.AddDate(0, 1, 0)) { // the server says so only for a customer with charges
		return frame.Invalidf("", "--month: %s is not over yet in UTC", in.CLI.String("month"))
	}
	customers, err := uninvoiced(in, issued)
	if err != nil {
		return err
	}
	requests, err := invoiceRequests(in, customers...)
	if err != nil {
		return err
	}
	docs, err := submitInvoices(in, requests, true)
	if err == nil && in.CLI.Bool("yes") {
		docs, err = submitInvoices(in, requests, false)
	}
	switch {
	case err != nil:
		return err
	case len(docs) == 0:
		defer in.Hint("nothing is left to invoice for %s", in.CLI.String("month"))
	case !in.CLI.Bool("yes"):
		defer in.Hint("these are drafts; add --yes to issue them permanently")
	}
	if in.CLI.Bool("html") {
		return printInvoices(in, docs)
	}
	return printInvoiceList(in, docs)
}

// invoiceRequests fills a request for each customer from --billing, and reports all that the file lacks.
func invoiceRequests(in *frame.Invocation, customers ...string) (requests []*joulev1.IssueInvoiceRequest, _ error) {
	file, err := readBilling(in.CLI.String("billing"))
	if err != nil {
		return nil, frame.Invalid(fmt.Errorf("--billing: %w", err))
	}
	var faults []error
	for _, name := range customers {
		req := &joulev1.IssueInvoiceRequest{Customer: name, Month: in.CLI.String("month")}
		requests, faults = append(requests, req), append(faults, file.fill(req))
	}
	if err := textfile.Join(faults...); err != nil {
		return nil, frame.Invalid(fmt.Errorf("--billing: %w", err))
	}
	return requests, nil
}

func submitInvoices(in *frame.Invocation, requests []*joulev1.IssueInvoiceRequest, draft bool) (docs []*joulev1.Invoice, _ error) {
	for _, req := range requests {
		req.Draft, req.Key = draft, in.Deps.NewKey() // --key isn't needed: a repeat passes over those that are issued
		resp, err := frame.Call(in, frame.Client.IssueInvoice, req)
		switch {
		case frame.ExitCode(err) == frame.ExitNotFound: // its refunds and corrections cancel out, or round to 0.00
		case err != nil:
			hint := "nothing was issued"
			if !draft {
				hint = "run the command again to issue the rest"
			}
			return nil, frame.Failf(frame.ExitCode(err), hint, "customer %s: %v", req.Customer, err)
		}
		docs = append(docs, resp.GetInvoices()...)
	}
	return docs, nil
}
