package daemon

import (
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/joulecloud/joule/settlement/cashier"
)

func (d *Daemon) metrics() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, err := d.cashier.Status()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		registry := prometheus.NewRegistry()
		for _, p := range status.Providers {
			measure(registry, p, status.Items)
		}
		if d.certificate != nil {
			registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "joule_cashier_certificate_expiry_timestamp_seconds", Help: "When the certificate in cert_file expires, Unix time."},
				func() float64 { return float64(d.certificate.NotAfter().Unix()) }))
		}
		promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, r)
	})
}

func measure(registry *prometheus.Registry, p cashier.ProviderStatus, open []cashier.Line) {
	var held, oldest, trouble float64
	for _, it := range open {
		switch {
		case it.Provider != p.Name:
		case it.Held:
			held++
		default:
			oldest = max(oldest, time.Since(it.Since).Seconds())
		}
	}
	if p.Trouble != "" {
		trouble = 1
	}
	gauge := func(name, help string, value float64) {
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: prometheus.Labels{"provider": p.Name}}, func() float64 { return value }))
	}
	gauge("joule_cashier_held", "Payments and discrepancies that need a decision.", held)
	gauge("joule_cashier_oldest_seconds", "Longest time that any other open payment has been in its current state.", oldest)
	gauge("joule_cashier_trouble", "1 if the last round, or the daily reconciliation, has failed.", trouble)
}
