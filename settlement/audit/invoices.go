package audit

import (
	"math/big"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

type customerMonth struct {
	customer ledger.CustomerID
	month    ledger.Month
}

// invoiceable adds to what the invoice of a lease's customer must show for this month.
func (b *books) invoiceable(l *lease, nusd int64) {
	year, month, _ := time.UnixMilli(int64(b.now)).UTC().Date()
	b.toInvoice[customerMonth{l.Customer, ledger.MonthOf(year, int(month))}] += nusd
}

// countForInvoice counts a transfer that is a charge in USD, or a customer's side of a correction.
// JOULE that is refunded has the value that it had on average when it paid for the lease.
func (b *books) countForInvoice(t *ledger.Transfer, from, to *account) {
	charge := t.Currency == ledger.USD && (t.Reason == ledger.ReasonCharge || t.Reason == ledger.ReasonAccrue)
	if !charge && t.Reason != ledger.ReasonCorrect {
		return
	}
	l, nusd := b.leases[t.Lease], t.Amount
	if l == nil {
		return
	}
	if t.Currency == ledger.JOULE {
		if l.gross.big().Sign() == 0 {
			return
		}
		value := new(big.Int).Mul(big.NewInt(t.Amount), l.cost.big())
		nusd = value.Quo(value, l.gross.big()).Int64()
	}
	switch {
	case charge, from.Name == b.parties(l).customer:
		b.invoiceable(l, nusd)
	case to.Name == b.parties(l).customer:
		b.invoiceable(l, -nusd)
	}
}

// invoices checks that each new invoice, less its credit note, is what the journal has for its
// month (rule M10). The ledger itself copies the amounts of cancellations.
func (a *auditor) invoices(block uint64) {
	for a.replay != nil && a.replay.NextInvoice(a.lastInvoice) <= a.replay.InvoiceCount() {
		next := a.replay.NextInvoice(a.lastInvoice)
		first, _ := a.replay.Invoice(next)
		var net int64
		for _, id := range a.replay.IssuedWith(next) {
			v, _ := a.replay.Invoice(id)
			for _, line := range v.Lines {
				if v.CreditNote {
					line.Amount = -line.Amount
				}
				net += int64(line.Amount)
			}
			a.lastInvoice = id
		}
		if first.Cancels != 0 {
			continue
		}
		a.r.checked(CheckCharges)
		c, _ := a.replay.Customer(first.Customer)
		if want := a.books.toInvoice[customerMonth{c.ID, first.Month}]; net != want {
			a.r.find(CheckCharges, block, 0, "customer %q is invoiced %d nUSD for %s, its charges less refunds are %d", c.Name, net, first.Month, want)
		}
	}
}
