package metrics

import (
	"context"
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestR8_TheCustomersThatWaitLongestHaveMetrics(t *testing.T) {
	var uses []*joulev1.CustomerUse
	for i := range customersMax + 1 {
		uses = append(uses, &joulev1.CustomerUse{Customer: fmt.Sprint("c", i), LongestWaitMs: int64(i) * 1000})
	}
	c := &collector{Sources{CustomerUse: func(context.Context) ([]*joulev1.CustomerUse, error) { return uses, nil }}}
	waits := map[string]float64{}
	c.collectUse(func(d *prometheus.Desc, value float64, labels ...string) {
		if d == descLongestWait {
			waits[labels[0]] = value
		}
	})
	if _, hasShortest := waits["c0"]; hasShortest || len(waits) != customersMax || waits["c7"] != 7 {
		t.Errorf("got %d customers, with the waits %v and %v", len(waits), waits["c0"], waits["c7"])
	}
}
