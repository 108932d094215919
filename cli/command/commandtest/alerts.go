package commandtest

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// ListAlerts has one warning, and before it a critical alert while there is no rate.
func (s *Server) ListAlerts(ctx context.Context, req *joulev1.ListAlertsRequest) (*joulev1.ListAlertsResponse, error) {
	defer s.mu.Unlock()
	if err := s.enter(ctx, "ListAlerts", req); err != nil {
		return nil, err
	}
	out := &joulev1.ListAlertsResponse{Summary: "3 of 3 servers healthy. 2 of 3 hosts online. 1 task runs."}
	if s.rate == 0 {
		out.Alerts = append(out.Alerts, &joulev1.Alert{Code: "no_rate", Severity: joulev1.Severity_SEVERITY_CRITICAL, Text: "JOULE has no price yet.", Advice: "Set one."})
	}
	out.Alerts = append(out.Alerts, &joulev1.Alert{Code: "host_silent", Severity: joulev1.Severity_SEVERITY_WARNING, Text: "1 host is offline: bare-1.", Advice: "Ask west-dc."})
	return out, nil
}
