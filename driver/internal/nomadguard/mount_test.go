package nomadguard

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/unmount"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/tools/testneeds"
)

// The allocations' directory is protected while a task has its secrets there, as at an upgrade.
func TestProtectKeepsRunningTasksSecrets(t *testing.T) {
	testneeds.Root(t)
	for name, propagation := range map[string]uintptr{"private": unix.MS_PRIVATE, "shared, as under systemd": unix.MS_SHARED} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			t.Cleanup(func() { testkit.NoError(t, unmount.Below(root)) })
			testkit.NoError(t, unix.Mount("tmpfs", root, "tmpfs", 0, ""), unix.Mount("", root, "", propagation, ""))
			allocs := filepath.Join(root, "alloc")
			secrets := filepath.Join(allocs, "id", "my task", "secrets")
			testkit.NoError(t, os.MkdirAll(secrets, 0o755), unix.Mount("tmpfs", secrets, "tmpfs", 0, ""))
			testkit.WriteFile(t, secrets+"/token", "secret")
			testkit.WriteFile(t, root+"/marker", "the host's")
			links := []string{secrets + "/link", allocs + "/id/link"}
			for _, link := range links {
				testkit.NoError(t, os.Symlink(root+"/marker", link))
			}

			testkit.NoError(t, protect(allocs), protect(allocs))

			for _, link := range links {
				if _, err := os.ReadFile(link); !errors.Is(err, unix.ELOOP) {
					t.Errorf("read %s: got %v, want ELOOP", link, err)
				}
			}
			if got, err := os.ReadFile(secrets + "/token"); string(got) != "secret" {
				t.Errorf("the task's secret: got %q, %v", got, err)
			}
			// Nomad removes an allocation like this.
			testkit.NoError(t, unix.Unmount(secrets, 0), os.RemoveAll(allocs+"/id"))
			if left, err := unmount.List(allocs); len(left) != 1 {
				t.Errorf("got the mounts %q, %v, want only the directory's own", left, err)
			}
		})
	}
}

func TestCheckNeedsARunningGuardAndItsMount(t *testing.T) {
	testneeds.Root(t)
	hostData, allocs := t.TempDir(), t.TempDir()
	t.Cleanup(func() { testkit.NoError(t, unmount.Below(allocs)) })
	wantFault := func(want string) {
		t.Helper()
		if err := Check(hostData); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	wantFault("isn't running under")
	note := testkit.Must(holdNote(hostData, allocs))
	wantFault("isn't mounted with nosymfollow")
	testkit.NoError(t, protect(allocs), Check(hostData))
	if _, err := holdNote(hostData, allocs); err == nil {
		t.Error("a second guard has started")
	}
	testkit.NoError(t, note.Close())
	wantFault("isn't running under")
}
