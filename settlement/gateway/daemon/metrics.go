package daemon

import (
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/joulecloud/joule/settlement/gateway"
	"github.com/joulecloud/joule/settlement/tlsca"
	"github.com/joulecloud/joule/settlement/tunnel"
)

// collector reads a gateway's metrics at each scrape.
type collector struct {
	table   *gateway.Table
	tunnels *tunnel.Gateway
	handler *gateway.Handler
	pairs   []*tlsca.Pair
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("joule_gateway_"+name, help, labels, nil)
}

var (
	descHosts    = desc("hosts", "Hosts that are connected.")
	descServers  = desc("servers", "Settlement servers that are connected.")
	descPanics   = desc("panics_total", "Internal errors that failed a request; the log has the stack of each.")
	descRequests = desc("requests_total", "Requests of a service's users.", "customer", "service")
	descRepeats  = desc("repeats_total", "Retries of requests.", "customer", "service")
	descFailures = desc("failures_total", "Requests that no task answered.", "customer", "service")
	descInFlight = desc("in_flight", "Requests that tasks work on.", "customer", "service")
	descSockets  = desc("websockets", "WebSockets and other upgraded connections that are open.", "customer", "service")
	descWaiting  = desc("waiting", "Requests that wait for a task.", "customer", "service")
	descWaits    = desc("wait_seconds", "How long requests waited until a task could take them, or one was woken or started.", "customer", "service")
	descBytes    = desc("bytes_total", "Bytes from users (in) and to them (out).", "customer", "service", "way")
	descPrivate  = desc("private_bytes_total", "Bytes from a group's tasks to a private name (in) and back (out).", "customer", "service", "caller", "way")
	descCert     = desc("certificate_expiry_timestamp_seconds", "When the certificate of a certificate block ends, Unix time.", "file")
)

func (*collector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descHosts, descServers, descPanics, descRequests, descRepeats, descFailures, descInFlight, descSockets, descWaiting, descWaits, descBytes, descPrivate, descCert} {
		to <- d
	}
}

func (c *collector) Collect(to chan<- prometheus.Metric) {
	show := func(d *prometheus.Desc, kind prometheus.ValueType, v float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, kind, v, labels...)
	}
	show(descHosts, prometheus.GaugeValue, float64(c.tunnels.Hosts()))
	show(descServers, prometheus.GaugeValue, float64(c.table.ConnectedServers()))
	show(descPanics, prometheus.CounterValue, float64(c.handler.Panics()))
	for i, p := range c.pairs {
		show(descCert, prometheus.GaugeValue, float64(p.NotAfter().Unix()), fmt.Sprintf("certificate[%d]", i))
	}
	for _, l := range c.table.Loads() {
		who := []string{l.Customer, l.Address}
		show(descRequests, prometheus.CounterValue, float64(l.Requests), who...)
		show(descRepeats, prometheus.CounterValue, float64(l.Repeats), who...)
		show(descFailures, prometheus.CounterValue, float64(l.Failures), who...)
		show(descInFlight, prometheus.GaugeValue, float64(l.InFlight), who...)
		show(descSockets, prometheus.GaugeValue, float64(l.Websockets), who...)
		show(descWaiting, prometheus.GaugeValue, float64(l.Waiting), who...)
		to <- prometheus.MustNewConstHistogram(descWaits, l.Waits.Count, l.Waits.Seconds, l.Waits.Within, who...)
		show(descBytes, prometheus.CounterValue, float64(l.InBytes), append(who, "in")...)
		show(descBytes, prometheus.CounterValue, float64(l.OutBytes), append(who, "out")...)
		for _, from := range l.Callers {
			show(descPrivate, prometheus.CounterValue, float64(from.InBytes), append(who, from.Name, "in")...)
			show(descPrivate, prometheus.CounterValue, float64(from.OutBytes), append(who, from.Name, "out")...)
		}
	}
}

// metrics serves /metrics and /healthz.
func metrics(table *gateway.Table, tunnels *tunnel.Gateway, handler *gateway.Handler, pairs []*tlsca.Pair, d *departure) http.Handler {
	r := prometheus.NewRegistry()
	r.MustRegister(&collector{table, tunnels, handler, pairs}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(r, promhttp.HandlerOpts{}))
	mux.Handle("GET /healthz", d.health(table))
	return mux
}
