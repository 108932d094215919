package metrics

import (
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Prometheus sets the label "job" itself, so a Nomad job's name is in "app".
var (
	jobLabels     = []string{"app"}
	serviceLabels = []string{"app", "group", "gateway"}
	taskLabels    = []string{"app", "lease", "host", "supplier"}

	appRequests = prometheus.NewDesc("joule_app_requests_total", "Responses by HTTP status, including the gateway's own 502 and 503.", []string{"app", "group", "gateway", "code"}, nil)
	appLatency  = prometheus.NewDesc("joule_app_latency_seconds", "Histogram of the time to a response's headers.", serviceLabels, nil)
	appWait     = prometheus.NewDesc("joule_app_wait_seconds", "Histogram of the time that requests wait for a task.", serviceLabels, nil)
	appInFlight = prometheus.NewDesc("joule_app_requests_in_flight", "Requests in flight at tasks.", serviceLabels, nil)
	appWaiting  = prometheus.NewDesc("joule_app_requests_waiting", "Requests that wait for a task.", serviceLabels, nil)
	appSockets  = prometheus.NewDesc("joule_app_connections_open", "Open WebSockets, or a TCP service's external connections.", serviceLabels, nil)
	appCost     = prometheus.NewDesc("joule_app_hourly_cost_usd", "Hourly cost of the job's tasks, at their average usage so far.", jobLabels, nil)
	appCharged  = prometheus.NewDesc("joule_app_charged_usd_total", "Total cost of the job.", jobLabels, nil)
	appFailover = prometheus.NewDesc("joule_app_last_failover_timestamp_seconds", "When a standby last took over from a failed task or host; 0 if not among the pool's last 20 events.", jobLabels, nil)
	taskStandby = prometheus.NewDesc("joule_app_task_standby", "1 for a standby task, otherwise 0.", taskLabels, nil)
	taskCPU     = prometheus.NewDesc("joule_app_task_cpu_cores", "Cores in use.", taskLabels, nil)
	taskMemory  = prometheus.NewDesc("joule_app_task_memory_bytes", "Memory in use, excluding the page cache.", taskLabels, nil)
	taskGPU     = prometheus.NewDesc("joule_app_task_gpu_busy_ratio", "Share of the time that the task's GPUs were busy.", taskLabels, nil)
)

// JobsHandler serves one customer's figures in Prometheus's formats.
func JobsHandler(r *joulev1.GetJobMetricsResponse) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(jobsCollector{r})
	// A restarted gateway may be listed twice for a moment.
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError})
}

type jobsCollector struct{ *joulev1.GetJobMetricsResponse }

func (jobsCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{appRequests, appLatency, appWait, appInFlight, appWaiting, appSockets, appCost, appCharged, appFailover, taskStandby, taskCPU, taskMemory, taskGPU} {
		ch <- d
	}
}

func (c jobsCollector) Collect(ch chan<- prometheus.Metric) {
	for _, m := range c.Jobs {
		app, failover := m.Job.Name, int64(0)
		if len(m.Failovers) > 0 {
			failover = m.Failovers[0].UnixMs
		}
		ch <- constGauge(appCost, float64(m.Job.CostNusdPerHour)/1e9, app)
		ch <- constGauge(appFailover, float64(failover)/1e3, app)
		ch <- prometheus.MustNewConstMetric(appCharged, prometheus.CounterValue, float64(m.Job.ChargedNusd)/1e9, app)
		for _, s := range m.Services {
			collectService(ch, s, app, s.Group, s.Gateway)
		}
		for _, t := range m.Tasks {
			collectTask(ch, t, app, fmt.Sprint("L", t.Task.LeaseId), t.Task.Host, t.Task.Supplier)
		}
	}
}

func constGauge(d *prometheus.Desc, value float64, labels ...string) prometheus.Metric {
	return prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
}

func collectService(ch chan<- prometheus.Metric, s *joulev1.ServiceMetrics, labels ...string) {
	ch <- constGauge(appInFlight, float64(s.InFlight), labels...)
	ch <- constGauge(appWaiting, float64(s.Waiting), labels...)
	ch <- constGauge(appSockets, float64(s.Connections), labels...)
	for _, status := range s.Total.Statuses {
		ch <- prometheus.MustNewConstMetric(appRequests, prometheus.CounterValue, float64(status.Count), append(labels, fmt.Sprint(status.Code))...)
	}
	for d, h := range map[*prometheus.Desc]*joulev1.Histogram{appLatency: s.Total.Latency, appWait: s.Total.Wait} {
		buckets, within := map[float64]uint64{}, uint64(0)
		for i, ms := range joulev1.HistogramBoundsMs {
			if i < len(h.Counts) {
				within += uint64(h.Counts[i])
			}
			buckets[float64(ms)/1e3] = within
		}
		ch <- prometheus.MustNewConstHistogram(d, uint64(h.Count()), float64(h.SumUs)/1e6, buckets, labels...)
	}
}

func collectTask(ch chan<- prometheus.Metric, t *joulev1.TaskMetrics, labels ...string) {
	ch <- constGauge(taskStandby, map[bool]float64{true: 1}[t.Standby], labels...)
	if t.Reading == nil {
		return
	}
	if v := t.Reading.MilliCores; v != nil {
		ch <- constGauge(taskCPU, float64(*v)/1e3, labels...)
	}
	if v := t.Reading.MemoryBytes; v != nil {
		ch <- constGauge(taskMemory, float64(*v), labels...)
	}
	if v := t.Reading.GpuBusyPercent; v != nil {
		ch <- constGauge(taskGPU, float64(*v)/100, labels...)
	}
}
