package command_test

import (
	"context"
	"crypto/md5"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

const maxZeros = 1000 // in a file

// snapshotServer is a region and its bucket, with one snapshot. Its files are empty, or hold zeros.
type snapshotServer struct {
	rescueServer
	addr      string
	manifest  []byte
	fileCount uint64 // that the server claims
	mux       *http.ServeMux
	onWrite   func()      // is called when a put begins; may be nil
	lacksRoom atomic.Bool // the next signature must wait
	isFetched atomic.Bool // a client has confirmed a download
}

func (s *snapshotServer) setFiles(files []volume.Entry) {
	m := volume.Manifest{Entries: append(files, volume.Entry{Name: "checkpoint", Mode: fs.ModeDir | 0o755}, volume.Entry{Name: "out", Mode: fs.ModeDir | 0o755})}
	slices.SortFunc(m.Entries, func(a, b volume.Entry) int { return strings.Compare(a.Name, b.Name) })
	s.manifest = m.Encode(false)
	s.manifestName = volume.Object{Upload: 1, MD5: md5.Sum(s.manifest), Size: uint32(len(s.manifest))}.String()
}

// serveSnapshot serves /checkpoint/step, /out/result and more entries.
func serveSnapshot(t *testing.T, more ...volume.Entry) *snapshotServer {
	s := &snapshotServer{rescueServer: rescueServer{rescuers: []uint64{1}}}
	s.setFiles(append(more, volume.Entry{Name: "checkpoint/step", Mode: 0o644}, volume.Entry{Name: "out/result", Mode: 0o644}))
	mux := http.NewServeMux()
	mux.Handle(joulev1connect.NewRunServiceHandler(s))
	mux.Handle(joulev1connect.NewVolumeServiceHandler(s))
	mux.HandleFunc("/manifest", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(s.manifest) })
	mux.HandleFunc("/pack", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, maxZeros)) })
	const listSecrets = joulev1connect.SettlementServiceListSecretsProcedure
	mux.Handle(listSecrets, connect.NewUnaryHandlerSimple(listSecrets, listBucketKey, connect.WithIdempotency(connect.IdempotencyNoSideEffects)))
	s.addr, s.mux = serveRegion(t, mux), mux
	t.Chdir(t.TempDir())
	return s
}

func listBucketKey(context.Context, *joulev1.ListSecretsRequest) (*joulev1.ListSecretsResponse, error) {
	return &joulev1.ListSecretsResponse{Secrets: []*joulev1.Secret{{Name: "key", BucketKey: true}}}, nil
}

func (s *snapshotServer) TransferVolume(_ context.Context, r *joulev1.TransferVolumeRequest) (*joulev1.VolumeStepResult, error) {
	if r.Step.Action == joulev1.VolumeAction_VOLUME_ACTION_READ && !r.Step.Tentative {
		s.isFetched.Store(true)
	}
	if r.Step.Action == joulev1.VolumeAction_VOLUME_ACTION_WRITE && s.onWrite != nil {
		s.onWrite()
	}
	if len(r.Step.Requests) > 0 && r.Step.CanWait && s.lacksRoom.Swap(false) {
		return &joulev1.VolumeStepResult{Wait: true}, nil
	}
	signed := &joulev1.SignBucketRequestsResponse{}
	for _, request := range r.Step.Requests {
		url := s.addr + "/pack"
		if request.Name == s.manifestName {
			url = s.addr + "/manifest"
		}
		signed.Requests = append(signed.Requests, &joulev1.SignedBucketRequest{Method: http.MethodGet, Url: url})
	}
	return &joulev1.VolumeStepResult{
		Snapshot: &joulev1.VolumeSnapshot{Id: 1, Manifest: s.manifestName, Bytes: 1 << 20, Files: s.fileCount},
		Signed:   signed,
	}, nil
}

// fetch gets the snapshot as a run with `--checkpoint state` does after a move.
func (s *snapshotServer) fetch(t *testing.T, flags ...string) (err error) {
	t.Helper()
	var said strings.Builder
	deps := command.Deps{Out: &said, Err: &said, RunJob: func(_ context.Context, o command.JobOptions) (string, int, error) {
		err = o.FetchRescued("train", "first")
		return "train", 0, nil
	}}
	args := slices.Concat([]string{"joule", "--addr", s.addr, "run", "--checkpoint", "state"}, flags, []string{"alpine"})
	exit := command.Main(t.Context(), deps, args)
	if exit != 0 {
		t.Fatalf("got exit code %d: %s", exit, &said)
	}
	return err
}

// wantResumable checks that the local checkpoint has both directories of the snapshot.
func wantResumable(t *testing.T) {
	t.Helper()
	stage := t.TempDir()
	testkit.NoError(t, batch.StageCheckpoint("state", stage))
	for _, name := range []string{"checkpoint/step", "out/result"} {
		_, err := os.Stat(filepath.Join(stage, name))
		testkit.NoError(t, err)
	}
}

func TestR1_ARescuedCheckpointHasItsOutAlsoWithABucket(t *testing.T) {
	err := serveSnapshot(t).fetch(t, "--out", "s3://lab/results", "--bucket-secret", "key")
	testkit.NoError(t, err)
	wantResumable(t)
}

func TestR1_ARescueReportsACheckpointWithoutItsOut(t *testing.T) {
	s := serveSnapshot(t)
	writeAt(t, 0, "state/.joule-state") // a file, where the directory would be
	if err := s.fetch(t, "--out", "results"); !errors.Is(err, batch.ErrOutNotSaved) {
		t.Errorf("got %v, want %v", err, batch.ErrOutNotSaved)
	}
	_, err := os.Stat("state/.joule-incomplete")
	testkit.NoError(t, err)
}

type failingVolumes struct {
	joulev1connect.UnimplementedVolumeServiceHandler
}

func (failingVolumes) ListVolumes(context.Context, *joulev1.ListVolumesRequest) (*joulev1.ListVolumesResponse, error) {
	detail := &joulev1.Error{Reason: joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, Message: "the bucket fails"}
	err := connect.NewError(connect.CodeUnavailable, errors.New(detail.Message))
	err.AddDetail(testkit.Must(connect.NewErrorDetail(detail)))
	return nil, err
}

func TestAFailingBucketsHintNamesTheOperator(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle(joulev1connect.NewVolumeServiceHandler(failingVolumes{}))
	var said strings.Builder
	exit := command.Main(t.Context(), command.Deps{Out: &said, Err: &said}, []string{"joule", "--addr", serveRegion(t, mux), "volume", "list"})
	if exit == 0 || !strings.Contains(said.String(), "the region's operator must fix it") {
		t.Errorf("got exit code %d: %s", exit, &said)
	}
}

func TestR1_ASkippedLinkLeavesARescueResumable(t *testing.T) {
	for _, dir := range []string{"out", "checkpoint"} {
		t.Run(dir, func(t *testing.T) {
			s := serveSnapshot(t, volume.Entry{Name: dir + "/data", Mode: fs.ModeSymlink, Link: "/in/data"})
			err := s.fetch(t, "--out", "results")
			if err == nil || !strings.Contains(err.Error(), "no links") || errors.Is(err, batch.ErrOutNotSaved) {
				t.Errorf("got %v, want only the skipped link", err)
			}
			wantResumable(t)
		})
	}
}

func TestR1_TheLocalCheckpointStaysIfOutDoesNotArrive(t *testing.T) {
	s := serveSnapshot(t)
	err := s.fetch(t, "--out", "results")
	testkit.NoError(t, err)
	testkit.NoError(t, os.WriteFile("file", nil, 0o600))
	if err := s.fetch(t, "--out", "file/results"); err == nil || errors.Is(err, batch.ErrOutNotSaved) {
		t.Errorf("got %v, want only the failure of --out", err)
	}
	wantResumable(t)
}

func TestR3_AnOperatorsRescueNeedsOnlyTheNamespace(t *testing.T) {
	s := serveSnapshot(t)
	list := func(_ context.Context, r *joulev1.ListCustomersRequest) (*joulev1.ListCustomersResponse, error) {
		all := []*joulev1.CustomerSummary{{Name: "acme", Namespace: "acme"}, {Name: "rival", Namespace: "other"}}
		isOther := func(c *joulev1.CustomerSummary) bool { return r.Customer != "" && c.Name != r.Customer }
		return &joulev1.ListCustomersResponse{Customers: slices.DeleteFunc(all, isOther)}, nil
	}
	const procedure = joulev1connect.SettlementServiceListCustomersProcedure
	s.mux.Handle(procedure, connect.NewUnaryHandlerSimple(procedure, list, connect.WithIdempotency(connect.IdempotencyNoSideEffects)))
	for namespace, isKnown := range map[string]bool{"acme": true, "rival": false} {
		if err := s.fetch(t, "--namespace", namespace); (err == nil) != isKnown {
			t.Errorf("namespace %s: got %v", namespace, err)
		}
	}
}
