// Package invoice shows invoices and credit notes, the same in the CLI and the dashboard.
package invoice

import (
	"fmt"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
	"github.com/joulecloud/joule/settlement/money"
)

// Title returns "Invoice 12", "Credit note 13", "Cancellation 14" or "Invoice (draft)".
func Title(v *joulev1.Invoice) string {
	kind := "Invoice"
	switch {
	case v.GetCancels() != 0:
		kind = "Cancellation"
	case v.GetCreditNote():
		kind = "Credit note"
	}
	if v.GetNumber() == 0 {
		return kind + " (draft)"
	}
	return fmt.Sprint(kind, " ", v.GetNumber())
}

// Heading is the Title that a document prints with, as in "Invoice 12 (cancelled)".
func Heading(v *joulev1.Invoice) string {
	if v.GetCancelledBy() != 0 {
		return Title(v) + " (cancelled)"
	}
	return Title(v)
}

// Remark says, for lists, which document this one cancels, is cancelled by, or reduces. It is mostly "".
func Remark(v *joulev1.Invoice) string {
	switch {
	case v.GetCancels() != 0:
		return fmt.Sprint("cancels ", v.GetCancels())
	case v.GetCancelledBy() != 0:
		return fmt.Sprint("cancelled by ", v.GetCancelledBy())
	case v.GetReduces() != 0:
		return fmt.Sprint("reduces ", v.GetReduces())
	}
	return ""
}

// Date returns the day of issue, in UTC.
func Date(v *joulev1.Invoice) string {
	return time.UnixMilli(v.GetIssuedUnixMs()).UTC().Format(time.DateOnly)
}

// Dollars returns cents as "12.50".
func Dollars(cents int64) string {
	if cents < 0 {
		return fmt.Sprintf("-%d.%02d", cents/-100, -(cents % 100))
	}
	return fmt.Sprintf("%d.%02d", cents/100, cents%100)
}

// Signed is Dollars for lists, in which a credit note's amounts are negative.
func Signed(v *joulev1.Invoice, cents int64) string {
	if v.GetCreditNote() {
		cents = -cents
	}
	return Dollars(cents)
}

// Sums returns the three rows below the lines: net, tax and total.
func Sums(v *joulev1.Invoice) []*joulev1.InvoiceLine {
	return []*joulev1.InvoiceLine{
		{Text: "Net", Cents: v.GetNetCents()},
		{Text: v.GetTax().GetName() + " " + money.FormatPPM(v.GetTax().GetRatePpm()), Cents: v.GetTaxCents()},
		{Text: "Total", Cents: v.GetTotalCents()},
	}
}

// Notes returns the sentences below the sums: what the ledger has settled, and the tax rule's note.
func Notes(v *joulev1.Invoice) []string {
	booked, rest, tax := "charged", "due", v.GetTax()
	if v.GetCreditNote() {
		booked, rest = "credited", "refunded"
	}
	settled := fmt.Sprintf("The total was %s to your account.", booked)
	switch {
	case v.GetCancels() != 0:
		cancelled := Title(&joulev1.Invoice{Number: v.GetCancels(), CreditNote: !v.GetCreditNote()})
		settled = fmt.Sprintf("%s is cancelled in full: %s. Your account's balance doesn't change.", cancelled, strings.TrimSuffix(v.GetWhy(), "."))
	case v.GetCancelledBy() != 0:
		settled = fmt.Sprintf("This document is cancelled: see Cancellation %d.", v.GetCancelledBy())
	case v.GetTaxCents() == 0:
	case tax.GetIncluded():
		settled = fmt.Sprintf("Each line includes %s. %s", tax.GetName(), settled)
	default:
		settled = fmt.Sprintf("The net amount was %s to your account. %s of %s USD is %s separately.", booked, tax.GetName(), Dollars(v.GetTaxCents()), rest)
	}
	var notes []string
	switch {
	case v.GetReduces() != 0:
		notes = append(notes, fmt.Sprintf("This reduces Invoice %d.", v.GetReduces()))
	case v != nil && v.Reduces != nil:
		notes = append(notes, "This reduces the invoice of the same month.")
	}
	notes = append(notes, settled)
	if tax.GetNote() != "" {
		notes = append(notes, tax.GetNote())
	}
	return notes
}

// Rows returns a header, and each document's lines and sums, for CSV.
func Rows(invoices ...*joulev1.Invoice) [][]csvtext.Cell {
	rows := [][]csvtext.Cell{csvtext.Texts("document", "date", "customer", "month", "row", "text", "amount_usd")}
	for _, v := range invoices {
		add := func(kind string, line *joulev1.InvoiceLine) {
			texts := csvtext.Texts(Title(v), Date(v), v.GetCustomer(), v.GetMonth(), kind, line.GetText())
			rows = append(rows, append(texts, csvtext.Number(Signed(v, line.GetCents()))))
		}
		for _, line := range v.GetLines() {
			add("line", line)
		}
		for i, sum := range Sums(v) {
			add([]string{"net", "tax", "total"}[i], sum)
		}
	}
	return rows
}
