package audit

import (
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// invoices goes on in the next month, with acme's invoice and credit note, which are cancelled and issued again.
func (w *world) invoices() *world {
	year, month, _ := time.UnixMilli(int64(w.l.Now())).UTC().Date()
	c := &ledger.IssueInvoice{Charges: []ledger.InvoiceLine{{Text: "Computing"}}, Refunds: []ledger.InvoiceLine{{Text: "Refund"}},
		InvoiceHead: ledger.InvoiceHead{Customer: "acme", Month: ledger.MonthOf(year, int(month)), Seller: []string{"We"}, Buyer: []string{"Acme", "Berlin"},
			Tax: ledger.TaxRule{Name: "VAT", RatePPM: 190_000, Included: true, Note: "Thank you"}}}
	acme, _ := w.l.Customer("acme")
	for id := range w.l.LeaseCount() {
		if v, _ := w.l.Lease(id + 1); v.Customer == acme.ID {
			c.Charges[0].Amount += v.ChargedNUSD
		}
	}
	for id := range w.l.CorrectionCount() {
		if v, _ := w.l.Correction(id + 1); v.Lease != 0 && w.l.CustomerOf(v.Lease) == acme.ID && v.Legs[0].To == ledger.PartyCustomer {
			c.Refunds[0].Amount += ledger.NUSD(v.Legs[0].Amount)
		}
	}
	w.do(c).must(31 * 24 * 60 * minute)
	return w.do(&ledger.CancelInvoice{Customer: "acme", Month: c.Month, Why: "moved"}).do(c).must(minute)
}

// revisedTwice goes on with scoped keys, a restriction of payouts, and a credit note that names its invoice.
func (w *world) revisedTwice() *world {
	count := w.l.InvoiceCount()
	charges, _ := w.l.Invoice(count - 1)
	refunds, _ := w.l.Invoice(count)
	w.do(&ledger.SecondRevision{Unamended: true}).must(10)
	restrict := &ledger.RestrictPayouts{Customer: "payer", Ref: "du_2:open", Until: ledger.UntilLifted}
	return w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), "ann", restrict),
		&ledger.CancelInvoice{Customer: "acme", Month: charges.Month, Why: "moved again"},
		&ledger.IssueInvoice{InvoiceHead: charges.InvoiceHead, Charges: charges.Lines, Credits: []ledger.Credit{{Month: charges.Month, Lines: refunds.Lines}}}).must(minute)
}
