package command

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
	"github.com/joulecloud/joule/settlement/invoice"
)

func (b *builder) invoice() *cli.Command {
	return b.command(leaf{
		name: "invoice", slow: "reading the invoices", usage: "list, show or issue invoices and credit notes", args: []string{"[CUSTOMER]"}, changing: true,
		description: "With CUSTOMER and --month it shows that month's documents; otherwise it lists them. " +
			"Without CUSTOMER, --billing drafts all that the month lacks. To correct a wrong address or tax rule, --cancel, then issue again. " +
			"Example: joule invoice acme --month 2026-11 --html",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "month", Usage: "this `MONTH` in UTC, such as 2026-11"},
			&cli.StringFlag{Name: "billing", Usage: "if the month isn't invoiced yet, draft it with the addresses and tax rule in this `FILE`"},
			&cli.StringFlag{Name: "cancel", Usage: "draft the cancellation of CUSTOMER's month, for this `REASON`, which the customer reads"},
			yesFlag("issue the draft; it can never be changed"),
			&cli.BoolFlag{Name: "html", Usage: "print a web page, for paper or PDF", DisableDefaultText: true},
			csvFlag(),
		},
		run: withCSV(runInvoice),
	})
}

func runInvoice(in *invocation) error {
	if _, err := in.month(); err != nil {
		return err
	}
	for _, flag := range []string{"billing", "cancel", "yes", "html"} {
		if in.c.IsSet(flag) && !in.c.IsSet("month") {
			return invalid("", "--%s: needs --month", flag)
		}
	}
	if in.c.Bool("html") && in.c.IsSet("csv") {
		return invalid("", "--html: not together with --csv")
	}
	if in.c.IsSet("cancel") {
		return cancelInvoice(in)
	}
	docs, err := in.invoices()
	switch everybody := in.arg(0) == ""; {
	case err != nil:
		return err
	case !in.c.IsSet("month"):
		return in.printInvoiceList(docs)
	case everybody && in.c.IsSet("billing"):
		return invoiceMonth(in, docs)
	case everybody && in.c.Bool("yes"):
		return invalid("", "--yes: needs --billing")
	case everybody && !in.c.Bool("html"):
		return listMonth(in, docs)
	case everybody && len(docs) == 0:
		return failed(exitNotFound, "an operator issues them with --billing FILE once the month is over", "there is no invoice for %s", in.c.String("month"))
	case len(docs) == 0, in.c.IsSet("billing") && !slices.ContainsFunc(docs, inForce):
		return issueInvoice(in)
	case in.c.IsSet("billing"):
		in.hint("this month was invoiced before; --billing changes nothing")
	}
	for i, v := range docs {
		resp, err := call(in, Client.GetInvoice, &joulev1.GetInvoiceRequest{Number: v.Number})
		docs[i] = resp.GetInvoice()
		if err != nil {
			return err
		}
	}
	return in.printInvoices(docs)
}

// inForce reports whether a document is neither cancelled nor a cancellation.
func inForce(v *joulev1.Invoice) bool { return v.Cancels == 0 && v.CancelledBy == 0 }

// invoices gets every page.
func (in *invocation) invoices() (all []*joulev1.Invoice, _ error) {
	for req := (&joulev1.ListInvoicesRequest{Customer: in.arg(0), Month: in.c.String("month")}); ; {
		resp, err := call(in, Client.ListInvoices, req)
		all = append(all, resp.GetInvoices()...)
		if !resp.GetMore() || len(resp.GetInvoices()) == 0 {
			return all, err
		}
		req.AfterNumber = uint32(all[len(all)-1].Number)
	}
}

func issueInvoice(in *invocation) error {
	if !in.c.IsSet("billing") {
		return failed(exitNotFound, "an operator issues it with --billing FILE once the month is over; `joule spend` shows the charges",
			"customer %q has no invoice for %s", in.arg(0), in.c.String("month"))
	}
	requests, err := in.invoiceRequests(in.arg(0))
	if err != nil {
		return err
	}
	req := requests[0]
	req.Key, req.Draft = in.idempotencyKey(), !in.c.Bool("yes")
	resp, err := call(in, Client.IssueInvoice, req)
	if err != nil {
		return err
	}
	if req.Draft {
		defer in.hint("this is a draft; the same with --yes issues it for good")
	}
	return in.printInvoices(resp.GetInvoices())
}

func cancelInvoice(in *invocation) error {
	if in.arg(0) == "" {
		return invalid("", "--cancel: needs CUSTOMER")
	}
	if in.c.IsSet("billing") {
		return invalid("cancel first, then issue again", "--cancel: not together with --billing")
	}
	req := &joulev1.CancelInvoiceRequest{Key: in.idempotencyKey(), Customer: in.arg(0), Month: in.c.String("month"), Why: in.c.String("cancel"), Draft: !in.c.Bool("yes")}
	resp, err := call(in, Client.CancelInvoice, req)
	if err != nil {
		return err
	}
	if req.Draft {
		defer in.hint("this is a draft; the same with --yes issues it for good")
	} else {
		defer in.hint("--billing FILE now invoices the month again")
	}
	return in.printInvoices(resp.GetInvoices())
}

func (in *invocation) printInvoices(docs []*joulev1.Invoice) error {
	if in.c.Bool("html") {
		return in.print(func(w io.Writer) error { return invoice.WritePage(w, docs...) })
	}
	return in.resultOrCSV(message{&joulev1.IssueInvoiceResponse{Invoices: docs}, units(0)}, invoice.Rows(docs...), func(w io.Writer) error {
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
	t := reportTable([]string{"description"}, "USD")
	for _, line := range slices.Concat(v.GetLines(), invoice.Sums(v)) {
		t.Row(line.Text, invoice.Dollars(line.Cents))
	}
	_ = t.Write(&b) // a Builder never fails
	say("")
	say(invoice.Notes(v)...)
	return b.String()
}

func (in *invocation) printInvoiceList(docs []*joulev1.Invoice) error {
	columns := []string{"document", "date", "customer", "month"}
	t := reportTable(columns, "NET USD", "TAX USD", "TOTAL USD")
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
	return in.resultOrCSV(message{&joulev1.ListInvoicesResponse{Invoices: docs}, units(0)}, rows, t.Write)
}
