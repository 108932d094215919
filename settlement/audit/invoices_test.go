package audit

import (
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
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
