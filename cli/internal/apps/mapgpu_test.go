package apps

import (
	"context"
	"flag"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/mapper"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// oneWorker answers for Joule and for Nomad. Its worker has one event, with this code.
type oneWorker struct {
	frame.Client
	code string
}

func (oneWorker) GetJob(context.Context, *joulev1.GetJobRequest) (*joulev1.GetJobResponse, error) {
	return &joulev1.GetJobResponse{Job: &joulev1.Job{OpenLeases: 1}}, nil
}

func (w oneWorker) RoundTrip(*http.Request) (*http.Response, error) {
	answer := httptest.NewRecorder()
	_, err := answer.WriteString(`[{"TaskStates": {"web": {"Events": [{"Details": {"code": "` + w.code + `"}}]}}}]`)
	return answer.Result(), err
}

func TestAMapTellsOnceOfAnIdleGPU(t *testing.T) {
	for code, want := range map[string]int{"gpu_idle": 1, "slot_taken": 0} {
		m := testkit.Must(mapper.Open(testkit.Must(mapper.OpenInputs("-", strings.NewReader("a\n"))), t.TempDir()+"/out"))
		synctest.Test(t, func(t *testing.T) {
			var said strings.Builder
			worker := oneWorker{code: code}
			nomad := testkit.Must(app.ConnectTo(&api.Config{HttpClient: &http.Client{Transport: worker}}, "acme", time.Minute))
			r := &mapRun{m: m, in: &frame.Invocation{Deps: frame.Deps{Err: &said}, Client: worker},
				d: &app.Deployment{Nomad: nomad, Customer: &joulev1.CustomerSummary{}}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			testkit.NoError(t, r.watch(ctx, true))
			if got := strings.Count(said.String(), "A GPU was idle"); got != want {
				t.Errorf("after %s, it says:\n%s", code, &said)
			}
		})
		testkit.NoError(t, m.Close())
	}
}

func TestDefaultCUDAIsOnlyForAnImageThatNamesNone(t *testing.T) {
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	defer registry.Close()
	for image, want := range map[string]string{"/python:3.13": "13.0", "/pytorch/pytorch:2.6.0-cuda12.4-cudnn9-runtime": "12.4"} {
		flags := flag.NewFlagSet("map", flag.ContinueOnError)
		flags.String("default-cuda", "", "")
		testkit.NoError(t, flags.Set("default-cuda", "13"))
		in := &frame.Invocation{Deps: frame.Deps{Err: t.Output()}, CLI: cli.NewContext(nil, flags, nil), Timeout: time.Minute,
			Args: []string{registry.Listener.Addr().String() + image}}
		s := &app.Spec{GPUs: 1}
		testkit.Must(pinProgram(in, s, "/", ""))
		if s.Requires.ImageCUDA != want {
			t.Errorf("%s: got CUDA %q, want %s", image, s.Requires.ImageCUDA, want)
		}
	}
}

func TestAFailedLookUpOfAModelIsReported(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	digest := "sha256:" + strings.Repeat("a", 64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodHead && r.URL.Path != "/v2/" {
			w.WriteHeader(http.StatusForbidden)
		} else if r.Method == http.MethodHead {
			w.Header().Set("Docker-Content-Digest", digest)
			w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
			w.Header().Set("Content-Length", "1")
		}
	}))
	defer server.Close()
	artifact := "oci://" + server.Listener.Addr().String() + "/model"
	for _, source := range []string{artifact + ":1", artifact + "@" + digest, "hf://org/name@" + strings.Repeat("a", 40)} {
		flags := flag.NewFlagSet("map", flag.ContinueOnError)
		flags.String("model", "", "")
		testkit.NoError(t, flags.Set("model", source))
		var said strings.Builder
		in := &frame.Invocation{Deps: frame.Deps{Err: &said}, CLI: cli.NewContext(nil, flags, nil), Timeout: time.Minute}
		s := &app.Spec{}
		s.Models = []hostapi.Model{{Source: source, Endpoint: server.URL}}
		if err := pinModels(in, s); err != nil || !strings.Contains(said.String(), "is unknown") {
			t.Errorf("%s: got %q, %v", source, &said, err)
		}
	}
}
