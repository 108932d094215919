package metrics

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// customersMax bounds the series of a large market.
	customersMax = 200
	useTimeout   = time.Second
)

var (
	descReserved    = desc("customer_reserved", "What a customer's jobs have reserved, by resource: tasks, cpu_mhz, memory_mib, gpus.", "customer", "resource")
	descWaitingRuns = desc("customer_waiting_runs", "A customer's runs that wait for their turn.", "customer")
	descLongestWait = desc("customer_longest_wait_seconds", "How long the oldest of those runs has waited.", "customer")

	useDescs = []*prometheus.Desc{descReserved, descWaitingRuns, descLongestWait}
)

// collectUse shows the customers that wait longest, and then those with the most tasks. It shows none while Nomad doesn't answer.
func (c *collector) collectUse(gauge func(*prometheus.Desc, float64, ...string)) {
	if c.s.CustomerUse == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), useTimeout)
	defer cancel()
	uses, _ := c.s.CustomerUse(ctx) // joule_nomad_error reports it
	slices.SortStableFunc(uses, func(a, b *joulev1.CustomerUse) int {
		return cmp.Or(cmp.Compare(b.LongestWaitMs, a.LongestWaitMs), cmp.Compare(b.Tasks, a.Tasks))
	})
	for _, use := range uses[:min(len(uses), customersMax)] {
		gauge(descReserved, float64(use.Tasks), use.Customer, "tasks")
		gauge(descReserved, float64(use.CpuMhz), use.Customer, "cpu_mhz")
		gauge(descReserved, float64(use.MemoryMib), use.Customer, "memory_mib")
		gauge(descReserved, float64(use.Gpus), use.Customer, "gpus")
		gauge(descWaitingRuns, float64(use.WaitingRuns), use.Customer)
		gauge(descLongestWait, float64(use.LongestWaitMs)/1e3, use.Customer)
	}
}
