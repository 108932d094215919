package server_test

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	records "github.com/joulecloud/joule/settlement/internal/runs"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
)

func TestVolumesNeedABucketAndTheHostOfAnOpenLease(t *testing.T) {
	const missing = "must add a volumes block to server.hcl"
	f := start(t)
	f.world()
	api := joulev1connect.NewVolumeServiceClient(http.DefaultClient, f.url)
	if _, err := api.ListVolumes(t.Context(), &joulev1.ListVolumesRequest{Customer: "acme"}); !strings.Contains(fmt.Sprint(err), missing) {
		t.Errorf("got %v, want what is missing", err)
	}
	lease := f.openLease().LeaseId
	step := func(what, want, host string, key ed25519.PrivateKey) {
		t.Helper()
		auth := signed(key, host, "TransferTaskVolume", fmt.Sprintf("%d %x", lease, sha256.Sum256(nil)), time.Now())
		_, err := api.TransferTaskVolume(t.Context(), &joulev1.TransferTaskVolumeRequest{Auth: auth, LeaseId: lease})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", what, err, want)
		}
	}
	step("its host", missing, "h1", f.key)
	second := f.secondHost()
	step("another host", "not_found", "second", second)
	step("another host under the first one's name", "signature", "h1", second)
	_, err := f.api.CloseLease(t.Context(), &joulev1.CloseLeaseRequest{Key: "close", LeaseId: lease})
	f.ok(err)
	step("after the lease", "not_found", "h1", f.key)
}

// reportedRun is a job and its record.
type reportedRun struct {
	server.RunRecords
	id      string
	reports chan records.Report
}

func (r reportedRun) BucketJob(context.Context, string) (nomad.BucketJob, error) {
	return nomad.BucketJob{Namespace: "acme", Name: "train", Meta: map[string]string{nomad.RunMeta: r.id}}, nil
}

func (r reportedRun) Report(_ context.Context, report records.Report) error {
	r.reports <- report
	return nil
}

func TestReportsNeedARunAndNoBucket(t *testing.T) {
	for id, want := range map[string]int{"run-id": 1, "": 0} {
		run := reportedRun{id: id, reports: make(chan records.Report, 1)}
		f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}}
		f.configure = func(cfg *server.Config) { cfg.Runs, cfg.BucketJobs = run, run }
		f.open()
		t.Cleanup(f.close)
		f.world()
		lease := f.openLease().LeaseId
		step := testkit.Must(proto.Marshal(&joulev1.VolumeStep{Action: joulev1.VolumeAction_VOLUME_ACTION_REPORT, Files: &joulev1.RunFiles{}}))
		auth := signed(f.key, "h1", "TransferTaskVolume", fmt.Sprintf("%d %x", lease, sha256.Sum256(step)), time.Now())
		client := joulev1connect.NewVolumeServiceClient(http.DefaultClient, f.url)
		_, err := client.TransferTaskVolume(t.Context(), &joulev1.TransferTaskVolumeRequest{Auth: auth, LeaseId: lease, Step: step})
		if err != nil || len(run.reports) != want {
			t.Errorf("run %q: got %d reports, %v; want %d", id, len(run.reports), err, want)
		}
	}
}
