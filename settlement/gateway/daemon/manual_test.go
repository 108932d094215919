package daemon

import (
	"flag"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/joulecloud/joule/cli/manual"
)

var _ = flag.Bool("update", false, "write the table in docs/reference/metrics.md")

// docs/reference/metrics.md has every metric of a gateway.
func TestManualHasEveryMetric(t *testing.T) {
	manual.Metrics(t, "docs/reference/metrics.md", "gateway metrics", func(to chan<- *prometheus.Desc) { (*collector)(nil).Describe(to) })
}
