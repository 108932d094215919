package hostd

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/joulecloud/joule/driver/hostapi"
)

func TestRealNoSetUIDRootWithinReach(t *testing.T) {
	shared := shortDir(t)
	if err := os.Chmod(shared, 0o755); err != nil {
		t.Fatal(err)
	}
	r := newImageRig(t, fmt.Sprintf("isolation {\n allow_paths = [%q]\n}\n", shared))
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)

	// Package managers need the bit, so a task may set it where nobody else can reach the file.
	req := r.imageTask(1, ref, "setuid", "/work/x", "/local/x", "/alloc/x")
	_, out := r.run(req)
	want(t, out, "chmod /work/x: true", "chmod /local/x: true")
	for _, dir := range []string{req.LocalDir, req.AllocDir} {
		if readsAsNobody(filepath.Join(dir, "x")) {
			t.Errorf("other users reach the set-user-ID file in %s", dir)
		}
	}

	info, err := r.client.Host(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if !info.Isolation.Seccomp {
		t.Skip("needs a runc with seccomp")
	}
	req = r.imageTask(2, ref, "setuid", "/data/x")
	req.Volumes = []hostapi.Volume{{HostPath: shared, TaskPath: "/data"}}
	_, out = r.run(req)
	want(t, out, "write /data/x: true", "create /data/x: false", "chmod /data/x: false")
}
