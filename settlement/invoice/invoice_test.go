package invoice

import (
	"fmt"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestACreditNote(t *testing.T) {
	v := &joulev1.Invoice{Number: 7, CreditNote: true, Customer: "acme", Month: "2026-11", Buyer: []string{"<b>Acme"},
		Lines: []*joulev1.InvoiceLine{{Text: "<script>", Cents: 1005}}, Tax: &joulev1.TaxRule{Name: "VAT", RatePpm: 5000}, NetCents: 1005, TaxCents: 5, TotalCents: 1010}
	fragment, err := Fragment(v)
	for _, want := range []string{"<h1>Credit note 7</h1>", "&lt;b&gt;Acme", "&lt;script&gt;</td><td>10.05", "VAT 0.5%", "VAT of 0.05 USD is refunded"} {
		if err != nil || !strings.Contains(string(fragment), want) || strings.Contains(string(fragment), "style") {
			t.Errorf("got %s, %v, want %s and no styles", fragment, err, want)
		}
	}
	var page strings.Builder
	if err := WritePage(&page, v); err != nil || !strings.Contains(page.String(), string(fragment)) || !strings.Contains(page.String(), CSS) {
		t.Errorf("got %s, %v, want the fragment and its styles", &page, err)
	}
	if got := fmt.Sprint(Rows(v)[3]); got != "[Credit note 7 1970-01-01 acme 2026-11 tax VAT 0.5% -0.05]" {
		t.Errorf("got the row %s", got)
	}
}

func TestDocumentsNameEachOther(t *testing.T) {
	for want, v := range map[string]*joulev1.Invoice{
		"<h1>Invoice 1 (cancelled)</h1>": {Number: 1, CancelledBy: 3},
		"see Cancellation 3.":            {Number: 1, CancelledBy: 3},
		"This reduces Invoice 1.":        {Number: 2, CreditNote: true, Reduces: new(uint64(1))},
	} {
		if got, err := Fragment(v); err != nil || !strings.Contains(string(got), want) {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
	}
}
