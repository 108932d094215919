package server

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/ledger"
)

// baseline is what a gateway had counted of a service before its report at a moment.
type baseline struct {
	at      time.Time
	answers *joulev1.Answers
}

// noteBaseline remembers what the new report replaces, every 10 s and for a minute.
func (g *gateway) noteBaseline(l *joulev1.ServiceLoad, now time.Time) {
	old, kept := g.loads[l.Pool], lastMinute(g.baselines[l.Pool], now)
	if old == nil && now.Sub(g.connected) < time.Second { // the first report has everything since the gateway's start
		return
	}
	if l.Requests < old.GetRequests() { // the job was stopped, and the gateway counts anew
		old, kept = nil, nil
	}
	if len(kept) == 0 || now.Sub(kept[len(kept)-1].at) >= 10*time.Second {
		kept = append(kept, baseline{now, old.GetAnswers()})
	}
	g.baselines[l.Pool] = kept
}

func lastMinute(all []baseline, now time.Time) []baseline {
	for len(all) > 0 && now.Sub(all[0].at) > time.Minute {
		all = all[1:]
	}
	return all
}

// metrics returns each connected gateway's figures of a service.
func (gs *gateways) metrics(pool ledger.PoolID) (out []*joulev1.ServiceMetrics) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for _, g := range gs.known {
		if !g.disconnected.IsZero() {
			continue
		}
		l, recent := g.loads[uint32(pool)], joulev1.NewAnswers()
		if kept := lastMinute(g.baselines[uint32(pool)], time.Now()); len(kept) > 0 {
			recent.Add(l.GetAnswers()).Subtract(kept[0].answers)
		}
		out = append(out, &joulev1.ServiceMetrics{Gateway: g.Address, InFlight: l.GetInFlight(), Waiting: l.GetWaiting(), Connections: l.GetWebsockets(),
			Total: joulev1.NewAnswers().Add(l.GetAnswers()), LastMinute: recent})
	}
	slices.SortFunc(out, func(a, b *joulev1.ServiceMetrics) int { return cmp.Compare(a.Gateway, b.Gateway) })
	return out
}

// GetJobMetrics implements SettlementServiceHandler.
func (s *Server) GetJobMetrics(ctx context.Context, r *joulev1.GetJobMetricsRequest) (*joulev1.GetJobMetricsResponse, error) {
	return s.overview.Metrics(ctx, r.Customer, r.Job, s.followers.gateways.metrics, s.taskReports.reading)
}

// jobMetricsPath has GetJobMetrics for a customer's Prometheus.
const jobMetricsPath = "/metrics/jobs"

func (s *Server) serveJobMetrics(w http.ResponseWriter, r *http.Request) {
	req := &joulev1.GetJobMetricsRequest{Customer: r.URL.Query().Get("customer")}
	err := s.allow(r.Context(), joulev1connect.SettlementServiceGetJobMetricsProcedure, req)
	if err == nil {
		var resp *joulev1.GetJobMetricsResponse
		if resp, err = s.GetJobMetrics(r.Context(), req); err == nil {
			s.cfg.JobMetrics(resp).ServeHTTP(w, r)
			return
		}
	}
	reason, _ := classify(err)
	if reason == joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	http.Error(w, connectError(r.Context(), s.log, err).Error(), cmp.Or(map[joulev1.ErrorReason]int{
		joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED: http.StatusUnauthorized,
		joulev1.ErrorReason_ERROR_REASON_FORBIDDEN:       http.StatusForbidden,
		joulev1.ErrorReason_ERROR_REASON_NOT_FOUND:       http.StatusNotFound,
		joulev1.ErrorReason_ERROR_REASON_INVALID:         http.StatusBadRequest,
	}[reason], http.StatusServiceUnavailable))
}
