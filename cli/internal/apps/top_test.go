package apps

import (
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestTopShowsConnectionsOfATCPService(t *testing.T) {
	var b strings.Builder
	err := writeTop(&b, &joulev1.JobMetrics{
		Job:      &joulev1.Job{Name: "db", TcpAddresses: []string{"db--acme.run.example:5432"}, PrivateNames: []string{"db.db.internal"}},
		Services: []*joulev1.ServiceMetrics{{Tcp: true, Connections: 2, InFlight: 5}, {Tcp: true, Connections: 1, Waiting: 1}},
		Tasks:    []*joulev1.TaskMetrics{{Task: &joulev1.JobTask{LeaseId: 1}, Reading: &joulev1.TaskReading{GpuBusyPercent: new(uint32(80))}}}})
	for _, want := range []string{"db--acme.run.example:5432", "db.db.internal", "3 from outside, 5 from tasks, 1 waiting", "80%"} {
		if got := b.String(); err != nil || !strings.Contains(got, want) || strings.Contains(got, "requests") {
			t.Errorf("want %q and no requests, got %v:\n%s", want, err, got)
		}
	}
}
