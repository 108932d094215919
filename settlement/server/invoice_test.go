package server_test

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/audit"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/report"
	"github.com/joulecloud/joule/settlement/server"
)

func (f *fixture) invoiced(customer string) {
	res, err := f.node.Submit(f.t.Context(), ledger.Envelope{Key: "invoice " + customer, Command: &ledger.IssueInvoice{
		InvoiceHead: ledger.InvoiceHead{Customer: customer, Seller: []string{"We"}, Buyer: []string{"They"}, Tax: ledger.TaxRule{Name: "VAT"}},
		Charges:     []ledger.InvoiceLine{{Text: "Computing", Amount: 1}}}})
	f.ok(errors.Join(err, res.Err()))
}

// calendarNode has a clock that runs ahead of its idle ledger.
type calendarNode struct{ *plainNode }

func (n calendarNode) Now() ledger.Time { return n.clock }

// A lease at 10 USD an hour runs for 3 hours in November, of which a tenth is refunded, and on
// into December. The documents are the same whichever currency pays.
func TestInvoicesOfAMonth(t *testing.T) {
	const usd, hour = 1_000_000_000, 3_600_000
	for payIn, refund := range map[ledger.Currency]int64{ledger.USD: 3 * usd, ledger.JOULE: 6 * usd} {
		f, dir, log := &fixture{t: t}, t.TempDir(), slog.New(slog.DiscardHandler)
		n, err := newPlainNode(dir)
		f.ok(err)
		cfg := server.Default()
		cfg.Reports = report.New(filepath.Join(dir, "reports.db"), n.journal, log)
		t.Cleanup(func() { f.ok(errors.Join(cfg.Reports.Close(), n.journal.Close())) })
		s, ctx := server.New(cfg, calendarNode{n}, n.journal, nil, log), server.AsOperator(t.Context())
		do := func(commands ...ledger.Command) {
			for _, c := range commands {
				env := ledger.Envelope{Command: c}
				if !c.Kind().OfUsage() {
					env.Key = fmt.Sprint(n.block)
				}
				res, err := n.Submit(ctx, env)
				f.ok(errors.Join(err, res.Err()))
			}
		}
		n.clock = ledger.MonthOf(2026, 11).End() - 4*hour
		do(&ledger.SetRate{NUSDPerJoule: usd / 2}, &ledger.Mint{Amount: 2000 * usd, Ref: "m"},
			&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: 1000 * usd, Ref: "sold"},
			&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: payIn}, &ledger.Deposit{Customer: "acme", Currency: payIn, Amount: 1000 * usd, Ref: "d"},
			&ledger.CreateSupplier{Name: "lab"}, &ledger.EnrollHost{Name: "h1", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}},
			&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 10 * usd}},
			&ledger.OpenLease{Host: "h1", Namespace: "acme", Job: "web", Group: "g", Task: "t", Alloc: "a", Invocation: "i", Resources: ledger.Resources{MilliCores: 1000, MemoryMiB: 64}})
		n.clock += 3 * hour
		do(&ledger.UsageBatch{Host: 1, Records: []ledger.Record{record(1, 1, 3*hour)}})
		do(&ledger.Correct{Lease: 1, Entry: n.ledger.EntryCount(), Operator: "ann", Why: "slow",
			Legs: []ledger.CorrectionLeg{{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: payIn, Amount: refund}}})

		req := &joulev1.IssueInvoiceRequest{Key: "k", Customer: "acme", Month: "2026-11", Seller: []string{"We"}, Buyer: []string{"They"},
			Tax: &joulev1.TaxRule{Name: "VAT", RatePpm: 190_000}}
		issue := func(want string) {
			t.Helper()
			resp, err := s.IssueInvoice(ctx, req)
			got := fmt.Sprint(err)
			for _, v := range resp.GetInvoices() {
				got += fmt.Sprintf("; %d %s %d+%d", v.Number, v.Lines[0].Text, v.NetCents, v.TaxCents)
			}
			if !strings.Contains(got, want) {
				t.Errorf("currency %d: got %s, want %s", payIn, got, want)
			}
		}
		issue("2026-11 is not over")
		n.clock, req.Draft = n.clock+2*hour, true
		issue("0 Computing for job web 3000+570; 0 Refund for job web, charged in 2026-11 300+57")
		req.Draft = false
		hostile(req, func(field string, bad proto.Message) {
			if r := bad.(*joulev1.IssueInvoiceRequest); !strings.HasPrefix(field, `tax.note ""`) {
				if _, err := s.IssueInvoice(ctx, r); err == nil {
					t.Errorf("a hostile %s was taken", field)
				}
			}
		})
		do(&ledger.UsageBatch{Host: 1, Records: []ledger.Record{record(1, 3, 5*hour)}})
		for range 2 {
			issue("1 Computing for job web 3000+570; 2 Refund for job web, charged in 2026-11 300+57")
		}
		req.Key = "other"
		issue("was invoiced as number 1")

		// After a cancellation the month is invoiced again, and a repeat still gets its first answer.
		cancel := &joulev1.CancelInvoiceRequest{Key: "c", Customer: "acme", Month: "2026-11", Why: "wrong address"}
		hostile(cancel, func(field string, bad proto.Message) {
			if _, err := s.CancelInvoice(ctx, bad.(*joulev1.CancelInvoiceRequest)); err == nil {
				t.Errorf("a hostile %s was taken", field)
			}
		})
		for _, cancel.Draft = range []bool{true, false, false} {
			resp, err := s.CancelInvoice(ctx, cancel)
			if docs := resp.GetInvoices(); err != nil || len(docs) != 2 || docs[0].Cancels != 1 || docs[0].TotalCents != 3570 || (docs[1].Number == 4) == cancel.Draft {
				t.Errorf("draft %t: got %v, %v", cancel.Draft, docs, err)
			}
		}
		req.Key = "again"
		issue("5 Computing for job web 3000+570; 6 Refund")
		req.Key = "k"
		issue("1 Computing for job web 3000+570; 2 Refund")

		// A refund in January has the tax rule and number of November's invoice. February is empty, and so is
		// a March with less than half a cent.
		n.clock = ledger.MonthOf(2027, 1).Start()
		first, _ := n.ledger.Correction(1)
		refundAgain := func(amount int64) {
			do(&ledger.Correct{Lease: 1, Entry: first.Corrects, Operator: "ann", Why: "slow",
				Legs: []ledger.CorrectionLeg{{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: payIn, Amount: amount}}})
		}
		refundAgain(refund)
		n.clock = ledger.MonthOf(2027, 3).Start()
		refundAgain(usd / 1000)
		n.clock = ledger.MonthOf(2027, 4).Start()
		req.Key, req.Month, req.Tax.RatePpm = "january", "2027-01", 210_000
		issue("7 Refund for job web, charged in 2026-11 300+57")
		if note, _ := n.ledger.Invoice(7); note.Reduces != 5 {
			t.Errorf("the credit note reduces invoice %d, want 5", note.Reduces)
		}
		for _, req.Month = range []string{"2027-02", "2027-03"} {
			req.Key = req.Month
			issue("has no charges or refunds")
		}

		// The audit takes these, and finds one that a server made up.
		v, _ := n.ledger.Invoice(1)
		v.Month--
		do(&ledger.IssueInvoice{InvoiceHead: v.InvoiceHead, Charges: v.Lines})
		audited, err := audit.Run(ctx, filepath.Join(dir, "journal"))
		f.ok(err)
		if got := fmt.Sprint(audited.Findings); strings.Contains(got, "2026-11") || strings.Contains(got, "2027") || !strings.Contains(got, "2026-10") {
			t.Errorf("the audit finds %s", got)
		}
	}
}
