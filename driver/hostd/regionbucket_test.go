package hostd

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// tellOfBucket has the server name a bucket, and waits until hostd publishes the wanted RefusedBucket.
func (r *rig) tellOfBucket(bucket, refused string) {
	r.t.Helper()
	r.srv.Set(func(h *sessiontest.Hooks) { h.Standing = &joulev1.Standing{BucketHost: bucket} })
	r.await("the verdict on the bucket", func() bool { return testkit.Must(r.client.Host(r.t.Context())).RefusedBucket == refused })
}

func TestATaskIsRefusedIfItsVolumesAreOutOfReach(t *testing.T) {
	const private = "10.0.0.1:8333"
	data := batchinit.Config{Volumes: volume.Mount{Name: "data", Path: "/data", Mode: volume.ReadOnly}.String()}
	cache := batchinit.Config{Volumes: volume.Mount{Name: "models", Path: "/cache", Mode: volume.Cache}.String()}
	input := batchinit.Config{Volumes: volume.Mount{Name: "files", Path: "/in", Mode: volume.Input}.String(), ClientHasInput: true}
	for name, c := range map[string]struct {
		bucket, listed string
		refused        string // what hostd publishes
		config         batchinit.Config
		retries        string
		isRefused      bool
	}{
		"a private address":             {bucket: private, refused: private, config: data, isRefused: true},
		"a private IPv6 address":        {bucket: "[fd00::1]:8333", refused: "[fd00::1]:8333", config: data, isRefused: true},
		"a name of a private address":   {bucket: "localhost:8333", refused: "localhost:8333", config: data, isRefused: true},
		"another port is listed":        {bucket: private, refused: private, listed: "10.0.0.1:80", config: data, isRefused: true},
		"the bucket is listed":          {bucket: private, listed: private, config: data},
		"a public address":              {bucket: "203.0.113.9", config: data},
		"the servers name no bucket":    {config: data},
		"no volumes":                    {bucket: private, refused: private},
		"only a cache":                  {bucket: private, refused: private, config: cache},
		"the client can send the input": {bucket: private, refused: private, config: input},
		"a retry has no client":         {bucket: private, refused: private, config: input, retries: "1", isRefused: true},
	} {
		t.Run(name, func(t *testing.T) {
			if c.config.Volumes != "" && len(c.config.Mounts()) != 1 {
				t.Fatalf("set-up: %q is malformed", c.config.Volumes)
			}
			r := newRig(t)
			r.cfg.ArtifactHosts = strings.Fields(c.listed)
			r.start()
			// The first bucket is refused, so that the test can tell when hostd has judged the second one.
			r.tellOfBucket("10.9.9.9", "10.9.9.9")
			r.tellOfBucket(c.bucket, c.refused)

			req := request(1)
			req.Image, req.JobNamespace, req.Init = "registry.example/app:1", "acme", true
			req.Env = map[string]string{batchinit.ConfigVariable: string(testkit.Must(json.Marshal(c.config))), "NOMAD_META_joule_retries": c.retries}
			_, err := r.client.Start(t.Context(), req)
			_, hasLease := r.srv.Lease(req.ID)
			if isCode(err, hostapi.ErrRefused) != c.isRefused || hasLease == c.isRefused {
				t.Errorf("got %v, and a lease: %v", err, hasLease)
			}
		})
	}
}
