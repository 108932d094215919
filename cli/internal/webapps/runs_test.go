package webapps

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/appcontrol"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// region has at most one job and one secret, and records the changes that it is asked for.
type region struct {
	joulev1connect.SettlementServiceClient
	job     string // as JSON; "": none
	changes []string
}

func (*region) ListSecrets(context.Context, *joulev1.ListSecretsRequest) (*joulev1.ListSecretsResponse, error) {
	return &joulev1.ListSecretsResponse{Secrets: []*joulev1.Secret{{Name: "bucket-temp-kept"}}}, nil
}

func (f *region) RoundTrip(r *http.Request) (*http.Response, error) {
	out, answer := httptest.NewRecorder(), "{}"
	out.Header().Set("X-Nomad-Index", "1")
	out.Header().Set("X-Nomad-LastContact", "1")
	switch {
	case r.Method == http.MethodDelete:
		f.changes = append(f.changes, "stop "+r.URL.RawQuery)
	case r.Method == http.MethodPut:
		var req api.JobRegisterRequest
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			return nil, err
		}
		f.changes = append(f.changes, fmt.Sprint("retry ", req.Job.Meta["joule_retries"], " at ", req.JobModifyIndex, " ", req.EnforceIndex))
	case f.job == "":
		out.WriteHeader(http.StatusNotFound)
	default:
		answer = f.job
	}
	_, err := out.WriteString(answer)
	return out.Result(), err
}

func (f *region) target() appcontrol.Target {
	return appcontrol.Target{Customer: &joulev1.CustomerSummary{Namespace: "acme"}, Settlement: f, Nomad: &http.Client{Transport: f}}
}

func jobOf(run, status string) string {
	return fmt.Sprintf(`{"Meta": {"joule_run": %q}, "Status": %q, "Stop": false, "JobModifyIndex": 7}`, run, status)
}

func TestStopRunStopsOnlyThatRun(t *testing.T) {
	for job, want := range map[string]string{
		jobOf("mine", "running"):  "[stop namespace=acme&purge=false] <nil>",
		jobOf("mine", "dead"):     "[stop namespace=acme&purge=false] <nil>",
		jobOf("later", "running"): "[] failed_precondition",
		jobOf("", "running"):      "[] failed_precondition",
		"":                        "[] failed_precondition",
	} {
		f := &region{job: job}
		err := Apps{}.StopRun(t.Context(), f.target(), &joulev1.Run{Name: "a", Id: "mine"})
		if got := fmt.Sprint(f.changes, " ", err); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s, want %s", job, got, want)
		}
	}
}

func TestRetryRun(t *testing.T) {
	record := func(secret, init string) string {
		return fmt.Sprintf(`{"ID": "a", "Meta": {"joule_bucket_secret": %q}, "TaskGroups": [{"Tasks": [{"Config": {}, "Env": {"JOULE_BATCH_INIT": %q}}]}]}`, secret, init)
	}
	for _, c := range []struct{ record, job, want string }{
		{record("", ""), jobOf("mine", "dead"), "[retry 3 at 7 true] <nil>"},
		{record("bucket-temp-kept", ""), "", "[retry 3 at 0 true] <nil>"},
		{record("bucket-temp-gone", ""), "", "[] failed_precondition: the temporary key"},
		{record("", ""), jobOf("later", "running"), "[] failed_precondition: another job"},
		{record("", ""), jobOf("", "dead"), "[] failed_precondition: another job"},
		{record("", `{"await_start": true}`), "", "[] failed_precondition: this run can't be retried, because it had local files"},
		{"", "", "[] failed_precondition: this run can't be retried, because its job was too large"},
	} {
		f := &region{job: c.job}
		err := Apps{}.RetryRun(t.Context(), f.target(), &joulev1.Run{Name: "a", Id: "mine", Retries: 2, NomadJob: c.record})
		if got := fmt.Sprint(f.changes, " ", err); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s beside %s: got %s, want %s", c.record, c.job, got, c.want)
		}
	}
}
