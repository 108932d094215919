package apps

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/mapper"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// failingStarts answers for Joule and for Nomad. Tasks fail to start during the first part of every two minutes.
type failingStarts struct {
	frame.Client
	part time.Duration
	why  string
}

func (f failingStarts) GetJob(context.Context, *joulev1.GetJobRequest) (*joulev1.GetJobResponse, error) {
	job := &joulev1.Job{}
	if time.Since(time.Now().Truncate(2*time.Minute)) >= f.part {
		job.OpenLeases = 1
	}
	return &joulev1.GetJobResponse{Job: job}, nil
}

func (f failingStarts) RoundTrip(*http.Request) (*http.Response, error) {
	answer := httptest.NewRecorder()
	_, err := fmt.Fprintf(answer, `[{"TaskStates": {"web": {"Events": [{"Type": "Driver Failure", "DisplayMessage": %q, "Time": %d}]}}}]`, f.why, time.Now().UnixNano())
	return answer.Result(), err
}

func TestAMapWaitsForAnotherHost(t *testing.T) {
	for servers, wantsFailure := range map[failingStarts]bool{
		{part: 50 * time.Second, why: "no disk"}:                                       false,
		{part: 90 * time.Second, why: "no disk"}:                                       true,
		{part: 10 * time.Second, why: "the first 10 s slice of this task needs 1 USD"}: true,
	} {
		m := testkit.Must(mapper.Open(testkit.Must(mapper.OpenInputs("-", strings.NewReader("a\n"))), t.TempDir()+"/out"))
		synctest.Test(t, func(t *testing.T) {
			nomad := testkit.Must(app.ConnectTo(&api.Config{HttpClient: &http.Client{Transport: servers}}, "acme", time.Minute))
			r := &mapRun{m: m, in: &frame.Invocation{Deps: frame.Deps{Err: t.Output()}, Client: servers}, began: time.Now(),
				d: &app.Deployment{Nomad: nomad, Customer: &joulev1.CustomerSummary{}}}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			if err := r.watch(ctx, false); strings.Contains(fmt.Sprint(err), servers.why) != wantsFailure {
				t.Errorf("when starts fail for %v with %q: got %v", servers.part, servers.why, err)
			}
		})
		testkit.NoError(t, m.Close())
	}
}
