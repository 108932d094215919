package ledger

import (
	"fmt"
	"math"
	"slices"
)

// Limits of an invoice.
const (
	InvoiceLinesMax     = 256
	InvoiceLineBytesMax = NomadNameBytesMax + 64
	AddressLinesMax     = 10
)

// InvoiceID numbers invoices and credit notes in one sequence, from 1.
type InvoiceID uint32

// InvoiceHead is what a month's invoice and its credit note have in common.
type InvoiceHead struct {
	Customer      string
	Month         Month
	Seller, Buyer []string // lines of their addresses
	Tax           TaxRule
}

func (h *InvoiceHead) Fields(f *Fields) {
	f.Text("customer", &h.Customer)
	Num(f, "month", &h.Month)
	f.Texts("seller", &h.Seller)
	f.Texts("buyer", &h.Buyer)
	f.Text("tax.name", &h.Tax.Name)
	Num(f, "tax.rate_ppm", &h.Tax.RatePPM)
	f.Bool("tax.included", &h.Tax.Included)
	f.Text("tax.note", &h.Tax.Note)
}

// TaxRule says how an invoice shows tax. The ledger moves no money for it.
type TaxRule struct {
	Name     string
	RatePPM  uint32
	Included bool // in the lines' amounts; otherwise it comes on top
	Note     string
}

// InvoiceLine is an exact amount and what it is for.
type InvoiceLine struct {
	Text   string
	Amount NUSD
}

func (n *InvoiceLine) Fields(f *Fields) {
	f.Text("text", &n.Text)
	Num(f, "amount", &n.Amount)
}

// Credit is the refunds of charges from one month. Its credit note has the tax rule and the number
// of that month's invoice, if one is in force.
type Credit struct {
	Month Month
	Lines []InvoiceLine
}

func (c *Credit) Fields(f *Fields) {
	Num(f, "month", &c.Month)
	List(f, "lines", &c.Lines)
}

// IssueInvoice issues an invoice for a month's charges and credit notes for its refunds,
// each if it has lines (rule M10). Whoever proposes it takes the lines from the journal, and
// the audit checks them. Result.ID is the first number.
type IssueInvoice struct {
	InvoiceHead
	Charges []InvoiceLine
	Refunds []InvoiceLine // for a credit note that names no invoice
	Credits []Credit
}

func (c *IssueInvoice) Kind() CommandKind {
	if len(c.Credits) > 0 {
		return KindIssueCreditNotes
	}
	return KindIssueInvoice
}

func (c *IssueInvoice) Fields(f *Fields) {
	withCredits := c.Kind() == KindIssueCreditNotes
	c.InvoiceHead.Fields(f)
	List(f, "charges", &c.Charges)
	List(f, "refunds", &c.Refunds)
	if !withCredits {
		return
	}
	at := f.offset()
	List(f, "credits", &c.Credits)
	if len(c.Credits) == 0 {
		f.fail("credits", at, "must not be empty")
	}
}

// Invoice is an invoice, a credit note, or the cancellation of either.
type Invoice struct {
	InvoiceHead
	CreditNote bool // its amounts are in the customer's favour
	Issued     Time
	Lines      []InvoiceLine
	Cancels    InvoiceID // 0: it is no cancellation
	Why        string    // of a cancellation
	Reduces    InvoiceID // the invoice that a credit note reduces; 0: none
}

// Fields lists all but Reduces, which only newer snapshots have.
func (v *Invoice) Fields(f *Fields) {
	v.InvoiceHead.Fields(f)
	f.Bool("credit_note", &v.CreditNote)
	Num(f, "issued", &v.Issued)
	List(f, "lines", &v.Lines)
	Num(f, "cancels", &v.Cancels)
	f.Text("why", &v.Why)
}

// Cents returns the amounts as the document shows them, so its results must never change.
// It rounds the running sum of the lines half up: they add up to the rounded whole, and
// each is off by less than a cent. Tax is rounded once, on the whole.
func (v *Invoice) Cents() (lines []int64, net, tax int64) {
	const cent, million = 10_000_000, 1_000_000
	rounded := func(n, by uint64) int64 { return int64((n + by/2) / by) }
	var exact uint64
	var sum int64
	for _, line := range v.Lines {
		exact += uint64(line.Amount)
		next := rounded(exact, cent)
		lines, sum = append(lines, next-sum), next
	}
	rate := uint64(v.Tax.RatePPM)
	if v.Tax.Included {
		tax = rounded(uint64(sum)*rate, million+rate)
		return lines, sum - tax, tax
	}
	return lines, sum, rounded(uint64(sum)*rate, million)
}

// invoices is the table of invoices. Its maps are never ranged over.
type invoices struct {
	rows        numbered[Invoice, [32]Invoice]
	byCustomer  map[string][]InvoiceID
	cancelledBy map[InvoiceID]InvoiceID
}

func (t *invoices) add(v Invoice) {
	v.Seller, v.Buyer, v.Lines = slices.Clone(v.Seller), slices.Clone(v.Buyer), slices.Clone(v.Lines)
	i, row := t.rows.add()
	*row = v
	if t.byCustomer == nil {
		t.byCustomer, t.cancelledBy = map[string][]InvoiceID{}, map[InvoiceID]InvoiceID{}
	}
	t.byCustomer[v.Customer] = append(t.byCustomer[v.Customer], InvoiceID(i))
	if v.Cancels != 0 {
		t.cancelledBy[v.Cancels] = InvoiceID(i)
	}
}

func (c *check) address(field string, lines []string) {
	c.within(field+"'s lines", uint64(len(lines)), 1, AddressLinesMax)
	for _, line := range lines {
		c.text(field, line, RefBytesMax)
	}
}

func (l *Ledger) checkInvoice(v *Invoice) Result {
	var ck check
	ck.name("customer", v.Customer)
	ck.address("seller", v.Seller)
	ck.address("buyer", v.Buyer)
	ck.text("tax.name", v.Tax.Name, NameBytesMax)
	ck.within("tax.rate_ppm", uint64(v.Tax.RatePPM), 0, 1_000_000)
	if v.Tax.Note != "" {
		ck.text("tax.note", v.Tax.Note, WhyBytesMax)
	}
	if v.Cancels != 0 {
		ck.within("cancels", uint64(v.Cancels), 1, uint64(l.InvoiceCount()))
		ck.text("why", v.Why, WhyBytesMax)
	}
	ck.within("reduces", uint64(v.Reduces), 0, uint64(l.InvoiceCount())+1) // a draft may reduce the invoice beside it
	if v.Month > monthMax || v.Issued < v.Month.End() {
		ck.failf("month must be over in UTC, got %s", v.Month)
	}
	ck.within("lines", uint64(len(v.Lines)), 0, InvoiceLinesMax)
	var sum NUSD
	for _, line := range v.Lines {
		ck.text("lines.text", line.Text, InvoiceLineBytesMax)
		ck.amount("lines.amount", int64(line.Amount))
		sum = plus(sum, max(line.Amount, 0))
	}
	ck.within("the sum of lines", uint64(sum), 0, math.MaxInt64-1)
	res, ok := ck.result()
	if _, known := customerNamed(l, v.Customer); ok && !known {
		res = refuse(CodeNotFound, "customer %q not found", v.Customer)
	}
	return res
}

// DraftInvoices returns what a command would issue at a time, or its refusal. It changes nothing.
func (l *Ledger) DraftInvoices(now Time, c *IssueInvoice) (drafts []Invoice, _ Result) {
	all := []Invoice{{InvoiceHead: c.InvoiceHead, Lines: c.Charges}, {InvoiceHead: c.InvoiceHead, Lines: c.Refunds, CreditNote: true}}
	for i, credit := range c.Credits {
		if credit.Month > c.Month || i > 0 && credit.Month <= c.Credits[i-1].Month {
			return nil, refuse(CodeInvalid, "credits: months must rise up to %s, got %s", c.Month, credit.Month)
		}
		all = append(all, l.draftCreditNote(c, credit))
	}
	for _, v := range all {
		v.Issued = now
		if res := l.checkInvoice(&v); res.Code != CodeOK {
			return nil, res
		}
		if len(v.Lines) > 0 {
			drafts = append(drafts, v)
		}
	}
	if issued := l.InvoicesOf(c.Customer, c.Month); len(issued) > 0 {
		return nil, refuse(CodeExists, "month: %s of customer %q was invoiced as number %d", c.Month, c.Customer, issued[0])
	}
	if len(drafts) == 0 {
		return nil, refuse(CodeNotFound, "month: customer %q has no charges or refunds in %s", c.Customer, c.Month)
	}
	return drafts, Result{}
}

func (l *Ledger) draftCreditNote(c *IssueInvoice, credit Credit) Invoice {
	note := Invoice{InvoiceHead: c.InvoiceHead, Lines: credit.Lines, CreditNote: true}
	if credit.Month == c.Month && len(c.Charges) > 0 {
		note.Reduces = l.InvoiceCount() + 1
	}
	for _, id := range l.InvoicesOf(c.Customer, credit.Month) {
		if v := l.invoices.rows.get(int(id)); !v.CreditNote {
			note.Reduces, note.Tax = id, v.Tax
		}
	}
	return note
}

func (l *Ledger) hasReductions() bool {
	for _, v := range l.invoices.rows.all() {
		if v.Reduces != 0 {
			return true
		}
	}
	return false
}

func (l *Ledger) issueInvoice(c *IssueInvoice) Result {
	return l.issueDrafts(l.DraftInvoices(l.now, c))
}

// issueDrafts gives drafts the next numbers, unless they come with a refusal.
func (l *Ledger) issueDrafts(drafts []Invoice, res Result) Result {
	if res.Code != CodeOK {
		return res
	}
	first := l.InvoiceCount() + 1
	for _, v := range drafts {
		l.invoices.add(v)
	}
	return Result{ID: uint64(first)}
}

// IssuedWith returns the numbers that one command issued, given the first of them.
func (l *Ledger) IssuedWith(first InvoiceID) []InvoiceID {
	v, _ := l.Invoice(first)
	ids := []InvoiceID{first}
	for id := first + 1; l.invoices.rows.has(uint64(id)); id++ {
		// A cancellation always comes between two issues of one month, and an issue between two cancellations.
		next := l.invoices.rows.get(int(id))
		if next.Customer != v.Customer || next.Month != v.Month || (next.Cancels == 0) != (v.Cancels == 0) {
			break
		}
		ids = append(ids, id)
	}
	return ids
}

// InvoiceCount returns the highest number of an invoice or credit note, or that a recovery has skipped.
func (l *Ledger) InvoiceCount() InvoiceID { return InvoiceID(l.invoices.rows.last()) }

// Invoice returns an invoice or credit note. Its lists may not be changed.
func (l *Ledger) Invoice(id InvoiceID) (Invoice, bool) { return l.invoices.rows.find(uint64(id)) }

// InvoicesOf returns the numbers of the invoice and credit notes that are in force for a customer's month.
func (l *Ledger) InvoicesOf(customer string, month Month) (ids []InvoiceID) {
	for _, id := range l.invoices.byCustomer[customer] {
		if v := l.invoices.rows.get(int(id)); v.Month == month && v.Cancels == 0 && l.CancellationOf(id) == 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

func (l *Ledger) restoreInvoices(st *State) error {
	if st.Invoices.Count == 0 && !st.Reductions {
		return nil
	}
	err := restoreTable("invoice", &st.Invoices, func(_ int, v *Invoice) error {
		if res := l.checkInvoice(v); res.Code != CodeOK {
			return res.Err()
		}
		l.invoices.add(*v)
		return nil
	})
	if err == nil && st.Reductions != l.hasReductions() {
		return fmt.Errorf("restore invoices: they contradict reductions = %v", st.Reductions)
	}
	return err
}
