package admission

import (
	"strings"
	"testing"
)

func TestARefusalNamesMoneyInTheOtherCurrency(t *testing.T) {
	broke := CheckQuota(Room{Tasks: 1}, DefaultQuota(), Funds{})
	for want, got := range map[string]error{
		"pays in JOULE, so your 5.00 USD can't pay": ExplainUnusable(broke, true, 5e9),
		"pays in USD, so your 5 JOULE can't pay":    ExplainUnusable(broke, false, 5e9),
		"count, resources: your jobs would reserve": ExplainUnusable(broke, true, 0),
		"count: your jobs would have 1 tasks":       ExplainUnusable(CheckQuota(Room{Tasks: 1}, Quota{}, Funds{}), true, 5e9),
	} {
		if !strings.Contains(got.Error(), want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if err := ExplainUnusable(nil, true, 5e9); err != nil {
		t.Errorf("got %v for a job that was accepted", err)
	}
}
