package nomad

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestJobsFoldRunsIntoTheirParents(t *testing.T) {
	answers := map[string]string{
		"/v1/jobs": `[{"ID": "nightly", "Periodic": true, "JobSummary": {}},
			{"ID": "nightly/periodic-1", "ParentID": "nightly", "JobSummary": {"Summary": {"g": {"Running": 1}}}},
			{"ID": "nightly/periodic-2", "ParentID": "nightly", "JobSummary": {"Summary": {"g": {"Queued": 2}}}},
			{"ID": "stopped", "Stop": true, "JobSummary": {}},
			{"ID": "dear", "JobSummary": {"Summary": {"g": {"Failed": 1}}}}]`,
		"/v1/job/nightly": `{"Periodic": {"Enabled": true, "SpecType": "cron", "Spec": "30 2 * * *"}}`,
		"/v1/job/dear/allocations": `[{"TaskStates": {"t": {"Events": [
			{"Type": "Driver Failure", "Time": 1, "DisplayMessage": "rpc error: code = FailedPrecondition desc = too dear"},
			{"Type": "Not Restarting", "Time": 2, "DisplayMessage": "Error was unrecoverable"}]}}}]`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("namespace") == "acme" {
			_, _ = io.WriteString(w, answers[r.URL.Path])
		}
	}))
	defer server.Close()
	c, err := NewClient(server.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	jobs, err := c.Jobs(t.Context(), "acme")
	if err != nil || len(jobs) != 2 {
		t.Fatalf("got %v, %v", jobs, err)
	}
	if j := jobs["nightly"]; j.Total() != (Allocs{Queued: 2, Running: 1}) || j.NextRun.Format("15:04") != "02:30" || jobs["dear"].Failure != "too dear" {
		t.Errorf("got %+v and %+v", j, jobs["dear"])
	}
}

// Nomad calls a service dead that has scaled to zero, and also one whose tasks have failed.
func TestD4_ADeadServiceIsNotAsleep(t *testing.T) {
	const failed = `"Type": "service", "JobSummary": {"Summary": {"g": {"Failed": 1}}}`
	const crash = `[{"TaskStates": {"t": {"Events": [{"Type": "Terminated", "Time": 1, "ExitCode": 3}]}}}]`
	answers := map[string]string{
		"/v1/jobs": `[{"ID": "asleep", "Status": "dead", ` + failed + `}, {"ID": "dead", "Status": "dead", ` + failed + `},
			{"ID": "quits", "Status": "pending", ` + failed + `}]`,
		"/v1/job/asleep":             `{"TaskGroups": [{"Count": 0}]}`,
		"/v1/job/asleep/allocations": crash,
		"/v1/job/dead":               `{"TaskGroups": [{"Count": 1}]}`,
		"/v1/job/dead/allocations":   crash,
		"/v1/job/quits":              `{"TaskGroups": [{"Count": 1}]}`,
		"/v1/job/quits/allocations":  `[{"TaskStates": {"t": {"Events": [{"Type": "Terminated", "Time": 1}]}}}]`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, answers[r.URL.Path]) }))
	defer server.Close()
	c, err := NewClient(server.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	jobs, err := c.Jobs(t.Context(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"asleep": "", "dead": "its task ended with exit code 3", "quits": "its task has ended"} {
		if got := jobs[name].Failure; got != want {
			t.Errorf("%s: got the failure %q, want %q", name, got, want)
		}
	}
}
