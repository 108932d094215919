package apps

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
)

func quietInvocation(t *testing.T) *frame.Invocation {
	return &frame.Invocation{CLI: &cli.Context{Context: t.Context()}, Timeout: time.Minute, Deps: frame.Deps{Err: io.Discard, CacheDir: t.TempDir() + "/new"}}
}

// listedRuns answers every name with its runs.
type listedRuns struct {
	joulev1connect.RunServiceClient
	runs []*joulev1.Run
}

func (l listedRuns) ListRuns(context.Context, *joulev1.ListRunsRequest) (*joulev1.ListRunsResponse, error) {
	return &joulev1.ListRunsResponse{Runs: l.runs}, nil
}

func TestOnlyOneEndedCallCanBeResumed(t *testing.T) {
	run := func(name, state, mount string) *joulev1.Run {
		return &joulev1.Run{Name: name, State: state, NomadJob: fmt.Sprintf(`{"Meta": {%q: %q}}`, volume.Meta, mount)}
	}
	const own = "run.a.joule-call:/checkpoint:results"
	failed := run("a", joulev1.RunFailed, "run.other.joule-call:/data:ro,"+own)
	for what, c := range map[string]struct {
		name string
		runs []*joulev1.Run
		exit int
	}{
		"a failed call":   {"a", []*joulev1.Run{failed, run("a", joulev1.RunFailed, "an-older-run:/a")}, frame.ExitOK},
		"a success":       {"a", []*joulev1.Run{run("a", joulev1.RunSucceeded, own)}, frame.ExitOK},
		"no name":         {"", []*joulev1.Run{failed}, frame.ExitInvalid},
		"an unknown name": {"a", nil, frame.ExitNotFound},
		"a label":         {"a", []*joulev1.Run{failed, run("b", joulev1.RunFailed, own)}, frame.ExitInvalid},
		"a running call":  {"a", []*joulev1.Run{run("a", joulev1.RunRunning, own)}, frame.ExitConflict},
		"an ordinary run": {"a", []*joulev1.Run{run("a", joulev1.RunFailed, "run.a.out:/checkpoint:results")}, frame.ExitInvalid},
	} {
		records := &runRecords{in: quietInvocation(t), api: listedRuns{runs: c.runs}}
		got, err := records.endedCall(c.name)
		isRight := err != nil || got.mount.String() == own && got.hasSucceeded == (c.runs[0].State == joulev1.RunSucceeded)
		if frame.ExitCode(err) != c.exit || !isRight {
			t.Errorf("%s: got %+v and %v, want the exit code %d", what, got, err, c.exit)
		}
	}
}

// memoryRegion has volumes and their bucket. It checks no request.
type memoryRegion struct {
	volumeAPI
	url       string
	objects   sync.Map
	snapshots map[string][]*joulev1.VolumeSnapshot
	uploads   uint64
}

func (m *memoryRegion) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodPut {
		m.objects.Store(r.URL.Path, string(testkit.Must(io.ReadAll(r.Body))))
		return
	}
	object, _ := m.objects.Load(r.URL.Path)
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(object.(string)))
}

func (m *memoryRegion) ListVolumes(_ context.Context, req *joulev1.ListVolumesRequest) (*joulev1.ListVolumesResponse, error) {
	if m.snapshots[req.Name] == nil {
		return nil, &client.Error{Reason: joulev1.ErrorReason_ERROR_REASON_NOT_FOUND}
	}
	return &joulev1.ListVolumesResponse{Volumes: []*joulev1.Volume{{Snapshots: m.snapshots[req.Name]}}}, nil
}

func (m *memoryRegion) TransferVolume(_ context.Context, req *joulev1.TransferVolumeRequest) (*joulev1.VolumeStepResult, error) {
	step, result := req.Step, &joulev1.VolumeStepResult{Signed: &joulev1.SignBucketRequestsResponse{}}
	if step.Action == joulev1.VolumeAction_VOLUME_ACTION_WRITE {
		m.uploads++
		result.Upload = m.uploads
	}
	if step.Action == joulev1.VolumeAction_VOLUME_ACTION_COMMIT {
		added := &joulev1.VolumeSnapshot{Id: step.Upload, Manifest: step.Manifest, Bytes: 1 << 20}
		m.snapshots[step.Volume] = append(m.snapshots[step.Volume], added)
	}
	for _, s := range m.snapshots[step.Volume] {
		if step.Action != joulev1.VolumeAction_VOLUME_ACTION_WRITE && (step.Snapshot == 0 || step.Snapshot == s.Id) {
			result.Snapshot = s
		}
	}
	for _, r := range step.Requests {
		method := strings.TrimPrefix(r.Operation.String(), "BUCKET_OPERATION_")
		result.Signed.Requests = append(result.Signed.Requests, &joulev1.SignedBucketRequest{Method: method, Url: m.url + "/" + step.Volume + "/" + r.Name})
	}
	return result, nil
}

func TestB4_AResumedCallGetsACopyOfTheCheckpointAndOfUnfinishedResults(t *testing.T) {
	region := &memoryRegion{snapshots: map[string][]*joulev1.VolumeSnapshot{}}
	srv := httptest.NewServer(region)
	defer srv.Close()
	region.url = srv.URL
	vs := &volumes{in: quietInvocation(t), api: region, customer: &joulev1.CustomerSummary{}}
	task := t.TempDir()
	write := func(name, text string) {
		testkit.NoError(t, os.MkdirAll(filepath.Join(task, filepath.Dir(name)), 0o777), os.WriteFile(filepath.Join(task, name), []byte(text), 0o666))
	}
	earlier := &endedRun{name: "earlier", mount: volume.Mount{Name: "run.earlier"}}
	save := func() *joulev1.VolumeSnapshot {
		return testkit.Must(vs.put(earlier.mount.Name, "", &volume.Copy{Dir: task, IsOwn: true}))
	}
	refuses := func(want string) {
		t.Helper()
		err := vs.copyCheckpoint(earlier, "run.refused")
		if frame.ExitCode(err) != frame.ExitNotFound || !strings.Contains(err.Error(), want) || region.snapshots["run.refused"] != nil {
			t.Errorf("got %v, want %q and no new volume", err, want)
		}
	}
	refuses("has expired")
	write("out/log", "epochs")
	write("out/"+callResultFile, "!")
	testkit.NoError(t, os.Mkdir(task+"/checkpoint", 0o777))
	save()
	refuses("has saved nothing")

	write("checkpoint/epoch", "8")
	testkit.NoError(t, os.Symlink("/checkpoint/epoch", task+"/checkpoint/latest"), os.Symlink("/models/base", task+"/checkpoint/base"))
	save()
	write("checkpoint/epoch", "half of 9")
	save().Salvaged = true
	for hasSucceeded, log := range map[bool]string{false: "epochs", true: ""} {
		next, got := fmt.Sprint("run.", hasSucceeded), t.TempDir()
		earlier.hasSucceeded = hasSucceeded
		testkit.NoError(t, vs.copyCheckpoint(earlier, next))
		testkit.Must(vs.get(volume.Mount{Name: next}, &volume.Copy{Dir: got}))
		for name, want := range map[string]string{"checkpoint/epoch": "8", "checkpoint/latest": "8", "out/log": log, "out/" + callResultFile: ""} {
			if text, _ := os.ReadFile(filepath.Join(got, name)); string(text) != want {
				t.Errorf("after a success (%t), %s has %q, want %q", hasSucceeded, name, text, want)
			}
		}
	}
	if left := testkit.Must(os.ReadDir(vs.in.Deps.CacheDir)); len(left) > 0 {
		t.Errorf("%v stay on this machine", left)
	}
}
