package ledger_test

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestMonthsAreTheCalendars(t *testing.T) {
	for m := range ledger.MonthOf(2500, 1) {
		if want := time.Date(1970, time.Month(m+1), 1, 0, 0, 0, 0, time.UTC); int64(m.Start()) != want.UnixMilli() || m.String() != want.Format("2006-01") {
			t.Fatalf("%s starts at %d, want %v", m, m.Start(), want)
		}
	}
}

func TestM10_InvoicesHaveNoGapsAndNeverChange(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{})
	month, lines := ledger.MonthOf(2100, 2), []ledger.InvoiceLine{{Text: "Job web", Amount: usd}}
	issue := func(m ledger.Month, charges, refunds []ledger.InvoiceLine) *ledger.IssueInvoice {
		return &ledger.IssueInvoice{Charges: charges, Refunds: refunds,
			InvoiceHead: ledger.InvoiceHead{Customer: "acme", Month: m, Seller: []string{"We"}, Buyer: []string{"They"}, Tax: ledger.TaxRule{Name: "VAT"}}}
	}
	b.now = month.End() - 1000
	b.refused(issue(month, lines, nil), ledger.CodeInvalid)
	b.now = month.End()
	b.refused(issue(month, nil, nil), ledger.CodeNotFound)
	b.refused(issue(month, lines, []ledger.InvoiceLine{{Text: "x", Amount: math.MaxInt64}, lines[0]}), ledger.CodeInvalid)
	b.must(issue(month, lines, lines))
	before, _ := b.l.Invoice(2)
	b.l = throughSnapshot(t, b.l)
	b.refused(issue(month, lines, nil), ledger.CodeExists)
	if id := b.must(issue(month-1, lines, nil)).ID; id != 3 {
		t.Errorf("got number %d, want 3", id)
	}
	if after, _ := b.l.Invoice(2); !after.CreditNote || !reflect.DeepEqual(before, after) {
		t.Errorf("the credit note was %+v and is %+v", before, after)
	}
}

func TestM10_ACancelledMonthIsInvoicedAgain(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{})
	month, lines := ledger.MonthOf(2100, 2), []ledger.InvoiceLine{{Text: "Job web", Amount: usd / 3}}
	issue := &ledger.IssueInvoice{Charges: lines, Refunds: lines,
		InvoiceHead: ledger.InvoiceHead{Customer: "acme", Month: month, Seller: []string{"We"}, Buyer: []string{"They"}, Tax: ledger.TaxRule{Name: "VAT", RatePPM: 190_000}}}
	cancel := &ledger.CancelInvoice{Customer: "acme", Month: month, Why: "wrong address"}
	b.now = month.End()
	b.refused(cancel, ledger.CodeNotFound)
	b.must(issue)
	before, _ := b.l.Invoice(1)
	b.refused(&ledger.CancelInvoice{Customer: "acme", Month: month}, ledger.CodeInvalid)
	b.must(cancel)
	b.l = throughSnapshot(t, b.l)
	b.refused(cancel, ledger.CodeNotFound)
	issue.Refunds = nil
	b.must(issue)
	b.refused(issue, ledger.CodeExists)

	if after, _ := b.l.Invoice(1); !reflect.DeepEqual(before, after) {
		t.Errorf("the invoice was %+v and is %+v", before, after)
	}
	var got []string
	for id := range b.l.InvoiceCount() {
		v, _ := b.l.Invoice(id + 1)
		_, net, tax := v.Cents()
		if v.CreditNote {
			net, tax = -net, -tax
		}
		got = append(got, fmt.Sprintf("%d cancels %d, cancelled by %d", net+tax, v.Cancels, b.l.CancellationOf(id+1)))
	}
	want := []string{"39 cancels 0, cancelled by 3", "-39 cancels 0, cancelled by 4",
		"-39 cancels 1, cancelled by 0", "39 cancels 2, cancelled by 0", "39 cancels 0, cancelled by 0"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := fmt.Sprint(b.l.InvoicesOf("acme", month), b.l.IssuedWith(1), b.l.IssuedWith(3), b.l.IssuedWith(5)); got != "[5] [1 2] [3 4] [5]" {
		t.Errorf("in force, and issued together: got %s", got)
	}
}

func TestM10_CentsAgree(t *testing.T) {
	for _, tt := range []struct {
		exact    []ledger.NUSD
		included bool
		lines    []int64
		net, tax int64
	}{
		{[]ledger.NUSD{4e6, 4e6, 4e6, 4e6}, false, []int64{0, 1, 0, 1}, 2, 0},
		{[]ledger.NUSD{495e6}, false, []int64{50}, 50, 10},
		{[]ledger.NUSD{495e6 - 1}, false, []int64{49}, 49, 9},
		{[]ledger.NUSD{100 * usd, 19 * usd}, true, []int64{10000, 1900}, 10000, 1900},
		{[]ledger.NUSD{usd}, true, []int64{100}, 84, 16},
		{[]ledger.NUSD{math.MaxInt64 - 1}, false, []int64{922337203685}, 922337203685, 175244068700},
	} {
		var v ledger.Invoice
		v.Tax = ledger.TaxRule{RatePPM: 190_000, Included: tt.included}
		for _, n := range tt.exact {
			v.Lines = append(v.Lines, ledger.InvoiceLine{Amount: n})
		}
		if lines, net, tax := v.Cents(); !slices.Equal(lines, tt.lines) || net != tt.net || tax != tt.tax {
			t.Errorf("%+v: got %d, net %d, tax %d", tt, lines, net, tax)
		}
	}
}

func TestM10_ACreditNoteHasTheTaxRuleOfItsInvoice(t *testing.T) {
	b := newBench(t, ledger.USD, ledger.Prices{})
	first, lines := ledger.MonthOf(2100, 1), []ledger.InvoiceLine{{Text: "Job web", Amount: usd}}
	issue := func(m ledger.Month, percent uint32, credited ...ledger.Month) *ledger.IssueInvoice {
		c := &ledger.IssueInvoice{Charges: lines,
			InvoiceHead: ledger.InvoiceHead{Customer: "acme", Month: m, Seller: []string{"We"}, Buyer: []string{"They"}, Tax: ledger.TaxRule{Name: "VAT", RatePPM: percent * 10_000}}}
		for _, month := range credited {
			c.Credits = append(c.Credits, ledger.Credit{Month: month, Lines: lines})
		}
		return c
	}
	b.now = (first + 2).End()
	b.must(issue(first, 19))
	b.refused(issue(first+2, 21, first+3), ledger.CodeInvalid)
	b.refused(issue(first+2, 21, first, first), ledger.CodeInvalid)
	b.must(issue(first+2, 21, first, first+1, first+2)) // the month between has no invoice
	b.l = throughSnapshot(t, b.l)
	var got []string
	for _, id := range b.l.IssuedWith(2) {
		v, _ := b.l.Invoice(id)
		got = append(got, fmt.Sprintf("%d%% reduces %d", v.Tax.RatePPM/10_000, v.Reduces))
	}
	if want := []string{"21% reduces 0", "19% reduces 1", "21% reduces 0", "21% reduces 2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	cancelFirst := &ledger.CancelInvoice{Customer: "acme", Month: first, Why: "wrong rate"}
	b.refused(cancelFirst, ledger.CodeInsufficient)
	b.must(&ledger.CancelInvoice{Customer: "acme", Month: first + 2, Why: "wrong rate"})
	b.must(cancelFirst)
}
