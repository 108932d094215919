package image

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

func TestKeptDirectories(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv), func(c *Config) { c.LimitBytes = 20 << 20 })
	im := s.mustPull(t, srv.pushNoise(t, "a:1", 1, 100))
	// use returns whether a task finds the file of an earlier one, and leaves one of its own.
	use := func(task, namespace, name string, mib int) bool {
		t.Helper()
		root := mustMount(t, s, im, task, RootOptions{Binds: []Bind{{Kept: KeptName(namespace, "", name), Source: volume.FilesDir}}})
		_, err := os.Stat(root.Binds[0] + "/file")
		testkit.NoError(t, os.WriteFile(root.Binds[0]+"/file", make([]byte, mib<<20), 0o644))
		return err == nil
	}
	finds := func(what string, want bool, namespace, name string, mib int) {
		t.Helper()
		if got := use("task", namespace, name, mib); got != want {
			t.Errorf("%s: found a file: %t", what, got)
		}
		testkit.NoError(t, s.Unmount("task"))
		if u := s.Usage(); u.Bytes > u.LimitBytes {
			t.Errorf("%s: got %d bytes in a cache of %d", what, u.Bytes, u.LimitBytes)
		}
	}
	finds("the first task", false, "acme", "pip", 4)
	finds("another customer", false, "rival", "pip", 4)
	if !use("holder", "acme", "pip", 4) {
		t.Error("the next task finds nothing")
	}
	finds("a task beside it", false, "acme", "pip", 1)
	testkit.NoError(t, s.Unmount("holder"))

	finds("more than its share", false, "acme", "huge", 11)
	finds("what was too large", false, "acme", "huge", 0)
	finds("the customer's other cache", true, "acme", "pip", 4)
	finds("a cache that fills the share", false, "acme", "data", 8)
	finds("another customer's cache", true, "rival", "pip", 4)
	finds("the customer's oldest cache", false, "acme", "pip", 0)

	files := s.path(keptDir, KeptName("acme", "", "pip"), fsDir, volume.FilesDir)
	other := filepath.Join(s.path(keptDir, KeptName("rival", "", "pip")), fsDir, volume.FilesDir)
	testkit.NoError(t, os.RemoveAll(files), os.Symlink(other, files))
	finds("a link that a task has left", false, "acme", "pip", 0)

	s.Release(s.mustPull(t, srv.pushNoise(t, "large:1", 2, 9<<20)))
	finds("the oldest cache, after an image needed room", false, "acme", "data", 0)

	use("task", "acme", "npm", 1)
	cfg, before := s.cfg, s.Usage().Bytes
	testkit.NoError(t, s.Unmount("task"))
	s.Release(im)
	testkit.NoError(t, s.Close())
	s = openStore(t, cfg)
	im = s.mustPull(t, srv.pushNoise(t, "a:1", 1, 100))
	if got := s.Usage().Bytes; got < before+1<<20 {
		t.Errorf("after a restart, %d bytes count, want those of the caches too", got)
	}
	finds("after a restart", true, "acme", "npm", 1)
}

func TestR2_AKeptDirectoryInDoubtIsDiscarded(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	im := s.mustPull(t, srv.pushNoise(t, "a:1", 1, 100))
	for name, c := range map[string]struct {
		limitMiB             int64
		isCache, hasRebooted bool
		want                 int
	}{
		"both fit":               {limitMiB: 5, isCache: true, want: 2},
		"one fits":               {limitMiB: 3, want: 1},
		"none fits":              {limitMiB: 1, isCache: true},
		"caches after a reboot":  {isCache: true, hasRebooted: true},
		"volumes after a reboot": {hasRebooted: true, want: 2},
	} {
		opt := RootOptions{DiskLimit: c.limitMiB << 20}
		for _, dir := range []string{"a", "b"} {
			opt.Binds = append(opt.Binds, Bind{Kept: KeptName(name, "", dir), Source: volume.FilesDir, IsCache: c.isCache})
		}
		for _, dir := range mustMount(t, s, im, "task", opt).Binds {
			testkit.NoError(t, os.WriteFile(dir+"/file", make([]byte, 2<<20), 0o644))
		}
		if c.hasRebooted {
			s.roots["task"].Boot = "an earlier one"
		}
		testkit.NoError(t, s.Unmount("task"))
		found := 0
		for _, dir := range mustMount(t, s, im, "task", opt).Binds {
			found += len(testkit.Must(os.ReadDir(dir)))
		}
		testkit.NoError(t, s.Unmount("task"))
		if found != c.want {
			t.Errorf("%s: found %d files, want %d", name, found, c.want)
		}
	}
}
