package ledger

// CancelInvoice issues a cancellation for a month's invoice, and one for each credit note. The month
// can then be invoiced again (rule M10). No money moves. Result.ID is the first number.
type CancelInvoice struct {
	Customer string
	Month    Month
	Why      string
}

func (*CancelInvoice) Kind() CommandKind { return KindCancelInvoice }

func (c *CancelInvoice) Fields(f *Fields) {
	f.Text("customer", &c.Customer)
	Num(f, "month", &c.Month)
	f.Text("why", &c.Why)
}

// DraftCancellations returns what a command would issue at a time, or its refusal. It changes nothing.
// A cancellation repeats its document with the opposite sign, so the two sum to zero to the cent.
func (l *Ledger) DraftCancellations(now Time, c *CancelInvoice) (drafts []Invoice, _ Result) {
	var ck check
	ck.name("customer", c.Customer)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return nil, res
	}
	for _, id := range l.InvoicesOf(c.Customer, c.Month) {
		v, _ := l.Invoice(id)
		if res := l.checkNotReducedLater(id, &v); res.Code != CodeOK {
			return nil, res
		}
		v.CreditNote, v.Issued, v.Cancels, v.Why = !v.CreditNote, now, id, c.Why
		v.Reduces = 0
		drafts = append(drafts, v)
	}
	if len(drafts) == 0 {
		return nil, refuse(CodeNotFound, "month: customer %q has no invoice in force for %s", c.Customer, c.Month)
	}
	return drafts, Result{}
}

// checkNotReducedLater refuses to cancel an invoice whose tax rule and number are on a credit note of another month.
func (l *Ledger) checkNotReducedLater(id InvoiceID, v *Invoice) Result {
	for _, other := range l.invoices.byCustomer[v.Customer] {
		note := l.invoices.rows.get(int(other))
		if note.Reduces == id && note.Month != v.Month && l.CancellationOf(other) == 0 {
			return refuse(CodeInsufficient, "month: credit note %d reduces invoice %d: cancel %s first", other, id, note.Month)
		}
	}
	return Result{}
}

func (l *Ledger) cancelInvoice(c *CancelInvoice) Result {
	return l.issueDrafts(l.DraftCancellations(l.now, c))
}

// CancellationOf returns the number of the document that cancels this one; 0: none does.
func (l *Ledger) CancellationOf(id InvoiceID) InvoiceID { return l.invoices.cancelledBy[id] }
