package transfer

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestB3_AnAttachedInputNeedsNoBucket(t *testing.T) {
	for name, c := range map[string]struct {
		status                 int // of the bucket; 0: it is unreachable; -1: it is silent
		serversWait, hasClient bool
	}{
		"refused":                 {status: http.StatusForbidden, hasClient: true},
		"overloaded":              {status: http.StatusServiceUnavailable, hasClient: true},
		"damaged":                 {status: http.StatusOK, hasClient: true},
		"unreachable":             {hasClient: true},
		"silent":                  {status: -1, hasClient: true},
		"unreachable for servers": {serversWait: true, hasClient: true},
		"without a client":        {status: http.StatusForbidden},
	} {
		inWorld(t, name, func(w *world) {
			mount := volume.Mount{Name: "src", Snapshot: 1, Path: "/in", Mode: volume.Input}
			dir := filepath.Join(mount.WorkDir(), volume.FilesDir)
			w.write(dir+"/of-an-earlier-run", nil)
			w.config = batchinit.Config{Volumes: mount.String(), ClientHasInput: c.hasClient}
			w.fault = func(r *http.Request, _ func() *http.Response) (*http.Response, error) {
				if c.status < 0 {
					<-r.Context().Done()
				}
				if c.status <= 0 {
					return nil, errors.New("connection reset")
				}
				return refusal(c.status, "No"), nil
			}
			run, began := w.hostd(), time.Now()
			run.VolumeStep = func(ctx context.Context, _ []byte) (*joulev1.VolumeStepResult, error) {
				if c.serversWait {
					<-ctx.Done()
				}
				return &joulev1.VolumeStepResult{Snapshot: &joulev1.VolumeSnapshot{Manifest: volume.Object{Upload: 1, Size: 1}.String()},
					Signed: &joulev1.SignBucketRequestsResponse{Requests: []*joulev1.SignedBucketRequest{{Url: w.key.Endpoint}}}}, ctx.Err()
			}
			run.Do(w.t.Context())
			want := []string{batchinit.Failed + " "}
			if c.hasClient {
				want = []string{batchinit.WantInput + " ", batchinit.Loaded + " "}
			}
			if !slices.Equal(w.said[1:], want) || time.Since(began) > 15*time.Second {
				w.t.Errorf("got %q after %v, want the reason and %q", w.said, time.Since(began), want)
			}
			if left := testkit.Must(os.ReadDir(filepath.Join(w.dir, dir))); c.hasClient && len(left) > 0 {
				w.t.Errorf("the client's files would be mixed with %v", left)
			}
		})
	}
}

func TestR3_AMovedTaskReportsALossOnlyIfItHasOne(t *testing.T) {
	for _, hasCheckpoint := range []bool{true, false} {
		inWorld(t, "", func(w *world) {
			w.runID, w.config = "run", batchinit.Config{BucketOut: true, CheckpointEvery: time.Hour}
			w.command = func() {
				w.write("out/log", []byte("1"))
				if hasCheckpoint {
					w.write("checkpoint/step", []byte("1"))
				}
				w.stopping.Store(true)
				w.grant.Replaced = true
			}
			w.hostd().Do(w.t.Context())
			if got := w.report.Load(); got.Complete != hasCheckpoint {
				w.t.Errorf("with a checkpoint: %v; got %v", hasCheckpoint, got)
			}
			if slices.Contains(w.said, batchinit.Resumable+" ") != hasCheckpoint || w.said[len(w.said)-1] != batchinit.Failed+" " {
				w.t.Errorf("with a checkpoint: %v; said %q", hasCheckpoint, w.said)
			}
		})
	}
}
