package billing

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
	"github.com/joulecloud/joule/settlement/invoice"
)

func invoiceCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "invoice", Slow: "reading the invoices", Usage: "list, show or issue invoices and credit notes", Args: []string{"[CUSTOMER]"}, Changing: true,
		Description: "With CUSTOMER and --month, shows that month's documents; otherwise lists documents. " +
			"Without CUSTOMER, --billing drafts all the month's missing invoices. To correct a wrong address or tax rule, --cancel, then issue again. " +
			"Example: joule invoice acme --month 2026-11 --html",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "month", Usage: "this `MONTH` in UTC, such as 2026-11"},
			&cli.StringFlag{Name: "billing", Usage: "if the month isn't invoiced yet, draft it with the addresses and tax rule in this `FILE`"},
			&cli.StringFlag{Name: "cancel", Usage: "draft a cancellation of CUSTOMER's month; the customer sees this `REASON`"},
			frame.YesFlag("issue the draft; it can never be changed"),
			&cli.BoolFlag{Name: "html", Usage: "print HTML, for paper or PDF", DisableDefaultText: true},
			frame.CSVFlag(),
		},
		Run: frame.WithCSV(runInvoice),
	})
}

func runInvoice(in *frame.Invocation) error {
	if _, err := month(in); err != nil {
		return err
	}
	for _, flag := range []string{"billing", "cancel", "yes", "html"} {
		if in.CLI.IsSet(flag) && !in.CLI.IsSet("month") {
			return frame.Invalidf("", "--%s: needs --month", flag)
		}
	}
	if in.CLI.Bool("html") && in.CLI.IsSet("csv") {
		return frame.Invalidf("", "--html: can't be combined with --csv")
	}
	if in.CLI.IsSet("cancel") {
		return cancelInvoice(in)
	}
	docs, err := invoices(in)
	switch everybody := in.Arg(0) == ""; {
	case err != nil:
		return err
	case !in.CLI.IsSet("month"):
		return printInvoiceList(in, docs)
	case everybody && in.CLI.IsSet("billing"):
		return invoiceMonth(in, docs)
	case everybody && in.CLI.Bool("yes"):
		return frame.Invalidf("", "--yes: needs --billing")
	case everybody && !in.CLI.Bool("html"):
		return listMonth(in, docs)
	case everybody && len(docs) == 0:
		return frame.Failf(frame.ExitNotFound, "an operator issues them with --billing FILE once the month is over", "there is no invoice for %s", in.CLI.String("month"))
	case len(docs) == 0, in.CLI.IsSet("billing") && !slices.ContainsFunc(docs, inForce):
		return issueInvoice(in)
	case in.CLI.IsSet("billing"):
		in.Hint("this month was invoiced before; --billing changes nothing")
	}
	for i, v := range docs {
		resp, err := frame.Call(in, frame.Client.GetInvoice, &joulev1.GetInvoiceRequest{Number: v.Number})
		docs[i] = resp.GetInvoice()
		if err != nil {
			return err
		}
	}
	return printInvoices(in, docs)
}

// inForce reports whether a document is neither cancelled nor a cancellation.
func inForce(v *joulev1.Invoice) bool { return v.Cancels == 0 && v.CancelledBy == 0 }

// invoices gets every page.
func invoices(in *frame.Invocation) (all []*joulev1.Invoice, _ error) {
	for req := (&joulev1.ListInvoicesRequest{Customer: in.Arg(0), Month: in.CLI.String("month")}); ; {
		resp, err := frame.Call(in, frame.Client.ListInvoices, req)
		all = append(all, resp.GetInvoices()...)
		if !resp.GetMore() || len(resp.GetInvoices()) == 0 {
			return all, err
		}
		req.AfterNumber = uint32(all[len(all)-1].Number)
	}
}

func issueInvoice(in *frame.Invocation) error {
	if !in.CLI.IsSet("billing") {
		return frame.Failf(frame.ExitNotFound, "an operator issues it with --billing FILE once the month is over; `joule spend` shows the charges",
			"customer %q has no invoice for %s", in.Arg(0), in.CLI.String("month"))
	}
	requests, err := invoiceRequests(in, in.Arg(0))
	if err != nil {
		return err
	}
	req := requests[0]
	req.Key, req.Draft = in.IdempotencyKey(), !in.CLI.Bool("yes")
	resp, err := frame.Call(in, frame.Client.IssueInvoice, req)
	if err != nil {
		return err
	}
	if req.Draft {
		defer in.Hint("this is a draft; add --yes to issue it permanently")
	}
	return printInvoices(in, resp.GetInvoices())
}

func cancelInvoice(in *frame.Invocation) error {
	if in.Arg(0) == "" {
		return frame.Invalidf("", "--cancel: needs CUSTOMER")
	}
	if in.CLI.IsSet("billing") {
		return frame.Invalidf("cancel first, then issue again", "--cancel: can't be combined with --billing")
	}
	req := &joulev1.CancelInvoiceRequest{Key: in.IdempotencyKey(), Customer: in.Arg(0), Month: in.CLI.String("month"), Why: in.CLI.String("cancel"), Draft: !in.CLI.Bool("yes")}
	resp, err := frame.Call(in, frame.Client.CancelInvoice, req)
	if err != nil {
		return err
	}
	if req.Draft {
		defer in.Hint("this is a draft; add --yes to issue it permanently")
	} else {
		defer in.Hint("--billing FILE now invoices the month again")
	}
	return printInvoices(in, resp.GetInvoices())
}

func printInvoices(in *frame.Invocation, docs []*joulev1.Invoice) error {
	if in.CLI.Bool("html") {
		return in.Print(func(w io.Writer) error { return invoice.WritePage(w, docs...) })
	}
	return in.ResultOrCSV(render.JSON(&joulev1.IssueInvoiceResponse{Invoices: docs}, 0), invoice.Rows(docs...), func(w io.Writer) error {
		texts := make([]string, len(docs))
		for i, v := range docs {
			texts[i] = invoiceText(v)
		}
		_, err := io.WriteString(w, strings.Join(texts, "\n"))
		return err
	})
}

func invoiceText(v *joulev1.Invoice) string {
	var b strings.Builder
	say := func(lines ...string) {
		for _, line := range lines {
			b.WriteString(output.Clean(line) + "\n")
		}
	}
	say(fmt.Sprintf("%s of %s, for %s", invoice.Heading(v), invoice.Date(v), v.GetMonth()),
		"From: "+strings.Join(v.GetSeller(), ", "), "To:   "+strings.Join(v.GetBuyer(), ", "), "")
	t := render.ReportTable([]string{"description"}, "USD")
	for _, line := range slices.Concat(v.GetLines(), invoice.Sums(v)) {
		t.Row(line.Text, invoice.Dollars(line.Cents))
	}
	_ = t.Write(&b) // a Builder never fails
	say("")
	say(invoice.Notes(v)...)
	return b.String()
}

func printInvoiceList(in *frame.Invocation, docs []*joulev1.Invoice) error {
	columns := []string{"document", "date", "customer", "month"}
	t := render.ReportTable(columns, "NET USD", "TAX USD", "TOTAL USD")
	rows := [][]csvtext.Cell{csvtext.Texts(append(columns, "net_usd", "tax_usd", "total_usd", "remark")...)}
	for _, v := range docs {
		texts := []string{invoice.Title(v), invoice.Date(v), v.Customer, v.Month}
		row := csvtext.Texts(texts...)
		for _, sum := range invoice.Sums(v) {
			n := invoice.Signed(v, sum.Cents)
			texts, row = append(texts, n), append(row, csvtext.Number(n))
		}
		remark := invoice.Remark(v)
		if remark != "" {
			texts[0] += ", " + remark
		}
		t.Row(texts...)
		rows = append(rows, append(row, csvtext.Texts(remark)...))
	}
	return in.ResultOrCSV(render.JSON(&joulev1.ListInvoicesResponse{Invoices: docs}, 0), rows, t.Write)
}
