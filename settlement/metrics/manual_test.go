package metrics

import (
	"flag"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/joulecloud/joule/cli/manual"
)

var _ = flag.Bool("update", false, "write the table in docs/reference/metrics.md")

// docs/reference/metrics.md has every metric of a server.
func TestManualHasEveryMetric(t *testing.T) {
	manual.Metrics(t, "docs/reference/metrics.md", "metrics", func(to chan<- *prometheus.Desc) { (&collector{}).Describe(to) })
	manual.Metrics(t, "docs/guides/customer/logs-and-metrics.md", "metrics", jobsCollector{}.Describe)
}
