package dimension_test

import (
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
)

func TestRowsFitTheArithmeticAndTheAPI(t *testing.T) {
	prices, totals := new(joulev1.Prices).ProtoReflect().Descriptor().Fields(), new(joulev1.Totals).ProtoReflect().Descriptor().Fields()
	if prices.Len() != dimension.Count || totals.Len() != dimension.Count {
		t.Fatalf("the API has %d prices and %d totals for %d dimensions", prices.Len(), totals.Len(), dimension.Count)
	}
	for i, d := range dimension.Table {
		price, total, extra := prices.Get(i), totals.Get(i), i >= dimension.Core
		for rule, holds := range map[string]bool{
			"ledger.Bound has a bit for it":    i < 8,
			"PerPrice divides its multiple":    dimension.PerPriceMultiple%d.Unit.PerPrice == 0,
			"Grain divides its multiple":       extra || dimension.GrainMultiple%d.Grain == 0,
			"the hold is within the bound":     !extra || 0 < d.HoldPerMs && d.HoldPerMs <= d.MaxPerMs,
			"the fields have the row's number": int(price.Number()) == i+1 && int(total.Number()) == i+1,
			"the price has its name":           string(price.Name()) == d.Name+"_nusd_per_"+strings.ToLower(d.PriceUnit()),
			"the total has its name":           strings.HasPrefix(string(total.Name()), d.Total+"_"),
			"an extra price is optional":       price.HasPresence() == extra,
		} {
			if !holds {
				t.Errorf("%s: want that %s", d.Name, rule)
			}
		}
	}
}
