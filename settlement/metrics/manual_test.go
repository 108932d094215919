package metrics

import (
	"flag"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/joulecloud/joule/cli/manual"
)

var _ = flag.Bool("update", false, "write the table in docs/operator.md")

// docs/operator.md has every metric of a server.
func TestManualHasEveryMetric(t *testing.T) {
	manual.Metrics(t, "docs/operator.md", "metrics", func(to chan<- *prometheus.Desc) { (&collector{}).Describe(to) })
	manual.Metrics(t, "docs/apps.md", "metrics", jobsCollector{}.Describe)
}
