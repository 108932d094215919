package hostd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/unmount"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestHostWithoutAGuardTakesNoTasks(t *testing.T) {
	r := newRig(t)
	r.cfg.Isolation.NomadGuardOff = false
	r.start()
	r.hasProblem("isn't running under joule nomad-guard", true)
	req := request(1)
	req.AllocDir = t.TempDir()
	if _, err := r.client.Start(t.Context(), req); err == nil || !strings.Contains(err.Error(), "would follow links") {
		t.Errorf("got %v", err)
	}
}

func TestSupplierCanWaiveTheGuard(t *testing.T) {
	r := newRig(t).start()
	r.hasProblem("nomad-guard", false)
	info, err := r.client.Host(t.Context())
	if err != nil || info.NomadGuard || info.NomadGuardFault == "" {
		t.Errorf("got %+v, %v, want a host that says that it is unguarded", info, err)
	}
}

func TestTaskNamesThatLeaveTheirDirectoryAreRefused(t *testing.T) {
	r := newRig(t).start()
	for _, name := range []string{"..", ".", "alloc", "a/b"} {
		req := request(1)
		req.Task = name
		if _, err := r.client.Start(t.Context(), req); err == nil || !strings.Contains(err.Error(), "task: must") {
			t.Errorf("%q: got %v", name, err)
		}
	}
}

// A task's links work in the task, although its host follows none of them.
func TestRealLinksWorkOnlyInTheTask(t *testing.T) {
	for _, ids := range []string{"auto", "off"} {
		t.Run("user_namespace "+ids, func(t *testing.T) {
			r := newImageRig(t, fmt.Sprintf("isolation {\n  user_namespace = %q\n}\n", ids))
			ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
			req := r.imageTask(1, ref, "open", "/alloc/link", "/local/link", "/secrets/link", "/volume/link")
			req.Volumes = []hostapi.Volume{{HostPath: req.LocalDir, TaskPath: "/volume"}}
			allocation := filepath.Dir(req.AllocDir)
			t.Cleanup(func() { testkit.NoError(t, unmount.Below(allocation)) })
			testkit.NoError(t, unix.Mount(allocation, allocation, "", unix.MS_BIND, ""), nofollow.Protect(allocation),
				unix.Mount("tmpfs", req.SecretsDir, "tmpfs", unix.MS_NOEXEC, "size=1m"))
			dirs := []string{req.AllocDir, req.LocalDir, req.SecretsDir}
			for _, dir := range dirs {
				testkit.NoError(t, os.WriteFile(dir+"/file", []byte("a"), 0o644), os.Symlink("file", dir+"/link"))
			}

			_, out := r.run(req)

			want(t, out, "open /alloc/link: <nil>", "open /local/link: <nil>", "open /secrets/link: <nil>", "open /volume/link: <nil>")
			for _, dir := range dirs {
				if _, err := os.ReadFile(dir + "/link"); !errors.Is(err, unix.ELOOP) {
					t.Errorf("the host reads %s/link: got %v, want ELOOP", dir, err)
				}
			}
		})
	}
}
