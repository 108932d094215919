package app

import (
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestDeployWarnsOfMoneyThatEndsSoon(t *testing.T) {
	for _, c := range []struct {
		left    int64
		running bool
		want    string
	}{
		{5e9, false, "5.00 USD are left, for about 2 hours; then all tasks stop"},
		{5e9, true, "5.00 USD are left, for about 5 hours; then all tasks stop"},
		{0, false, "0.00 USD are left, for about 0 minutes; then all tasks stop"},
		{100e9, false, ""},
	} {
		d := &Deployment{Old: &App{Running: c.running}, Customer: &joulev1.CustomerSummary{PayIn: joulev1.Currency_CURRENCY_USD, Left: c.left, CostNusdPerHour: 1e9}}
		if got := d.runway(1e9); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
