package manual

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// description is a metric as Prometheus's library prints it.
var description = regexp.MustCompile(`^Desc\{fqName: ("[^"]+"), help: ("(?:[^"\\]|\\.)*").*, variableLabels: \{([^}]*)\}\}$`)

// Metrics compares the rows of a table with the metrics that a collector describes.
func Metrics(t testing.TB, page, table string, describe func(chan<- *prometheus.Desc)) {
	t.Helper()
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		describe(descs)
	}()
	var rows [][]string
	for d := range descs {
		m := description.FindStringSubmatch(d.String())
		if m == nil {
			t.Fatalf("not understood: %s", d)
		}
		name, err := strconv.Unquote(m[1])
		if err != nil {
			t.Fatal(err)
		}
		help, err := strconv.Unquote(m[2])
		if err != nil {
			t.Fatal(err)
		}
		rows = append(rows, []string{"`" + name + "`", strings.ReplaceAll(m[3], ",", ", "), strings.TrimSuffix(help, ".")})
	}
	CheckGenerated(t, page, table, rows)
}
