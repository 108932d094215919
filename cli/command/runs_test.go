package command_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/joulecloud/joule/cli/command"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/nomad"
)

// runServer is a server and a Nomad with two runs of one name. The newer one is between two attempts.
type runServer struct {
	joulev1connect.UnimplementedRunServiceHandler
	stopped atomic.Bool
}

func (*runServer) ListRuns(context.Context, *joulev1.ListRunsRequest) (*joulev1.ListRunsResponse, error) {
	return &joulev1.ListRunsResponse{Runs: []*joulev1.Run{{Name: "train", Image: "torch", State: joulev1.RunWaiting}, {Name: "train", State: joulev1.RunFailed, EndedUnixMs: 1}}}, nil
}

// quotingServer has no offers, but lets a run go on.
type quotingServer struct{ logServer }

func (quotingServer) EstimateJob(context.Context, *joulev1.EstimateJobRequest) (*joulev1.EstimateJobResponse, error) {
	return &joulev1.EstimateJobResponse{}, nil
}

// serveRegion starts a server and a Nomad at one address, with one customer.
func serveRegion(t *testing.T, mux *http.ServeMux) (addr string) {
	newScript(t) // for a clean environment
	mux.Handle(joulev1connect.NewSettlementServiceHandler(quotingServer{}))
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	t.Setenv("NOMAD_ADDR", server.URL)
	return server.URL
}

func (s *runServer) joule(t *testing.T, args ...string) string {
	mux := http.NewServeMux()
	mux.Handle(joulev1connect.NewRunServiceHandler(s))
	mux.HandleFunc("GET /v1/jobs", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Nomad-Index", "1")
		w.Header().Set("X-Nomad-LastContact", "1")
		_, _ = io.WriteString(w, `[{"ID": "train", "Status": "dead", "Meta": {"`+nomad.RunMeta+`": "id"}}]`)
	})
	mux.HandleFunc("DELETE /v1/job/train", func(w http.ResponseWriter, _ *http.Request) {
		s.stopped.Store(true)
		_, _ = io.WriteString(w, "{}")
	})
	var out strings.Builder
	command.Main(t.Context(), command.Deps{Out: &out, Err: &out}, append([]string{"joule", "--addr", serveRegion(t, mux)}, args...))
	return out.String()
}

func TestR4_StopReachesARunBetweenAttempts(t *testing.T) {
	var s runServer
	got := s.joule(t, "stop", "train")
	if !s.stopped.Load() {
		t.Errorf("its job wasn't stopped: %s", got)
	}
}

func TestRunsShowsTheDetailsOfAReusedName(t *testing.T) {
	got := new(runServer).joule(t, "runs", "train")
	if !regexp.MustCompile(`(?s)waiting.*torch.*Earlier runs.*failed`).MatchString(got) {
		t.Errorf("got %s", got)
	}
}
