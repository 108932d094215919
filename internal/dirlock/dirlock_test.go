//go:build unix

package dirlock

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestOnlyReleasedDirectoriesAreAbandoned(t *testing.T) {
	parent := t.TempDir()
	dir := func(name string) string {
		path := filepath.Join(parent, name)
		testkit.NoError(t, os.Mkdir(path, 0o700))
		return path
	}
	held := testkit.Must(Hold(dir("joule-held")))
	t.Cleanup(func() { testkit.NoError(t, held.Close()) })
	released := dir("joule-released")
	testkit.NoError(t, testkit.Must(Hold(released)).Close())
	testkit.NoError(t, testkit.Must(Hold(dir("other-prefix"))).Close())
	dir("joule-not-yet-held")
	testkit.WriteFile(t, filepath.Join(dir("joule-images"), "lock"), "") // as an image cache has
	testkit.NoError(t, os.Symlink(released, filepath.Join(parent, "joule-link")))
	testkit.NoError(t, os.Symlink(filepath.Join(released, lockFile), filepath.Join(dir("joule-linked-lock"), lockFile)))

	if got := Abandoned(parent, "joule-"); !slices.Equal(got, []string{released}) {
		t.Errorf("got %q, want only %s", got, released)
	}
}

func TestAnotherUsersDirectoryIsNotAbandoned(t *testing.T) {
	dir := t.TempDir()
	testkit.NoError(t, testkit.Must(Hold(dir)).Close())
	if err := os.Chown(filepath.Join(dir, lockFile), os.Geteuid()+1, -1); err != nil {
		t.Skipf("needs root: %v", err)
	}
	if got := Abandoned(filepath.Dir(dir), ""); len(got) > 0 {
		t.Errorf("got %q, want none", got)
	}
}
