package seal

import (
	"fmt"
	"strings"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/ledger"
)

// textMax is more than any text that the ledger accepts, when escaped.
const textMax = 1024

func (s *Sealer) paymentFact(fact ledger.Fact) {
	switch f := fact.(type) {
	case *ledger.WithdrawalRequested:
		s.Withdrawals[f.ID] = ledger.WithdrawalRequested{Account: f.Account, Amount: f.Amount, To: strings.Clone(f.To)}
	case *ledger.WithdrawalEnded:
		w := s.Withdrawals[f.ID]
		delete(s.Withdrawals, f.ID)
		if a := s.Accounts[w.Account]; a != nil && f.Confirmed {
			s.payout(fmt.Sprint("payout ", f.ID), a, w.Amount, w.To, f.Text)
		}
	case *ledger.FineIssued:
		s.Fines[f.ID] = f.Plan
	case *ledger.FineChanged:
		s.fine(f)
	}
}

func (s *Sealer) payout(name string, from *account, amount int64, to, ref string) {
	d := s.draft(name, dayOf(s.Time), from.Party)
	d.line("amount", amount, currencyOf(from.Currency))
	d.line("to", receipt.Escape(to, textMax))
	d.line("ref", receipt.Escape(ref, textMax))
	s.issue(d)
}

// fine issues the document of a fine that can't be appealed any more, or was voided.
func (s *Sealer) fine(f *ledger.FineChanged) {
	plan, issued := s.Fines[f.ID]
	if !issued || f.State != ledger.FineFinal && f.State != ledger.FineVoided {
		return
	}
	delete(s.Fines, f.ID)
	d := s.draft(fmt.Sprint("fine ", f.ID), dayOf(s.Time), "supplier/"+s.Suppliers[plan.Supplier])
	d.line("reason", word(plan.Reason, "equivocation", "host-lost", "breach"))
	if plan.Lease != 0 {
		d.line("for", fmt.Sprint("L", plan.Lease))
	}
	if f.State == ledger.FineVoided {
		d.line("amount", 0, "JOULE")
		d.line("voided", int64(plan.Taken()))
	} else {
		d.line("amount", int64(plan.Taken()), "JOULE")
		d.line("remedy", int64(plan.Remedy))
	}
	s.issue(d)
}

// command takes what no entry says: hosts' signatures, and invoices.
func (s *Sealer) command(cmd ledger.Command, res *ledger.Result) {
	if res.Code != ledger.CodeOK {
		return
	}
	switch c := cmd.(type) {
	case *ledger.UsageBatch:
		s.keepBatch(c, res)
	case *ledger.Order:
		s.command(c.Command, res)
	case *ledger.IssueInvoice:
		if res.ID > s.LastInvoice { // else the command is a repeat
			s.issueInvoices(c, res.ID)
		}
	case *ledger.CancelInvoice:
		if res.ID > s.LastInvoice {
			s.cancelInvoices(c, res.ID)
		}
	}
}

func invoiceKey(customer string, month ledger.Month) string { return customer + " " + month.String() }

func (s *Sealer) draftInvoice(number uint64, customer string, month ledger.Month) *Document {
	s.LastInvoice = number
	d := s.draft(fmt.Sprint("invoice ", number), dayOf(s.Time), "customer/"+receipt.Escape(customer, receipt.NameMax))
	d.line("month", month.String())
	return d
}

// issueInvoices numbers a command's documents as the ledger does: the invoice, then the credit notes.
func (s *Sealer) issueInvoices(c *ledger.IssueInvoice, number uint64) {
	groups := [][]ledger.InvoiceLine{c.Charges, c.Refunds}
	for _, credit := range c.Credits {
		groups = append(groups, credit.Lines)
	}
	key := invoiceKey(c.Customer, c.Month)
	for i, lines := range groups {
		if len(lines) == 0 {
			continue
		}
		d := s.draftInvoice(number, c.Customer, c.Month)
		var sum int64
		for _, line := range lines {
			sum += int64(line.Amount)
			d.line("item", int64(line.Amount), receipt.Escape(line.Text, textMax))
		}
		if i == 0 {
			d.line("amount", sum, "USD")
			d.line("tax", receipt.Escape(c.Tax.Name, textMax), c.Tax.RatePPM, c.Tax.Included)
		} else {
			d.line("amount", -sum, "USD")
		}
		s.issue(d)
		s.Invoices[key] = append(s.Invoices[key], number)
		number++
	}
}

func (s *Sealer) cancelInvoices(c *ledger.CancelInvoice, number uint64) {
	key := invoiceKey(c.Customer, c.Month)
	for i, cancelled := range s.Invoices[key] {
		d := s.draftInvoice(number+uint64(i), c.Customer, c.Month)
		d.line("cancels", cancelled, receipt.Escape(c.Why, textMax))
		s.issue(d)
	}
	delete(s.Invoices, key)
}
