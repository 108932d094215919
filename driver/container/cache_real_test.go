package container

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/tools/testneeds"
)

// config is a configuration whose shim runs nothing.
func config(t *testing.T) Config {
	t.Helper()
	dir := t.TempDir()
	images := DefaultImages()
	images.CacheDir = filepath.Join(dir, "images")
	return Config{DataDir: dir, Shim: "/bin/true", Images: images, Isolation: DefaultIsolation()}
}

// openRunner is a runner by itself, until the test's end.
func openRunner(t *testing.T, cfg Config) *Runner {
	t.Helper()
	r := New(cfg)
	if err := r.Open(slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	})
	return r
}

// A host whose image cache can't be used says so, with its health where it runs
// nothing but images; and it is well again once the cache is.
func TestRealImageCacheFault(t *testing.T) {
	testneeds.Root(t)
	for _, hostRoot := range []bool{false, true} {
		cfg := config(t)
		cfg.AllowHostRoot = hostRoot
		cfg.Runtimes = []string{obedientRuntime(t, "")}
		blocked := cfg.Images.CacheDir // by a file in its place
		if err := os.WriteFile(blocked, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		r := openRunner(t, cfg)
		of := func(info Info) (problem, fault string) {
			i := slices.IndexFunc(info.Problems, func(p string) bool { return strings.Contains(p, "images.cache_dir") })
			if i >= 0 {
				problem = info.Problems[i]
			}
			return problem, info.Images
		}
		info := r.Info(t.Context())
		if len(info.Runtimes) != 1 {
			t.Errorf("host root %v: a runtime is blamed for the cache: %q", hostRoot, info.Faults)
		}
		problem, fault := of(info)
		if hostRoot {
			problem, fault = fault, problem
		}
		if !strings.Contains(problem, blocked) || !strings.Contains(problem, "not a directory") || fault != "" {
			t.Errorf("host root %v: got problem %q and fault %q", hostRoot, problem, fault)
		}

		if err := errors.Join(os.Remove(blocked), os.Mkdir(blocked, 0o700)); err != nil {
			t.Fatal(err)
		}
		r.at = time.Time{}
		if problem, fault := of(r.Info(t.Context())); problem+fault == "" {
			t.Errorf("host root %v: it was tried again at once", hostRoot)
		}
		// A dead task's root: whoever asks doesn't wait until it is removed.
		dead, answered := filepath.Join(blocked, "roots", "dead"), make(chan struct{})
		err := errors.Join(os.MkdirAll(dead, 0o700), r.Sweep(func(string) bool {
			select {
			case <-answered:
			case <-time.After(10 * time.Second):
				t.Error("Info waits for the sweep")
			}
			return false
		}))
		if err != nil {
			t.Fatal(err)
		}
		later(r, func(*cache) {})
		if problem, fault := of(r.Info(t.Context())); problem+fault != "" {
			t.Errorf("host root %v, the cache can be used: got problem %q and fault %q", hostRoot, problem, fault)
		}
		close(answered)
		r.sweeps.Wait()
		if _, err := os.Lstat(dead); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("a dead task's root: got %v, want that it is removed", err)
		}
		if left, err := filepath.Glob(filepath.Join(blocked, "tmp", "*")); err != nil || len(left) > 0 {
			t.Errorf("trials left %q, %v", left, err)
		}
	}
}

// later has a runner look anew, as after a while, with its cache and what it knows
// of runtimes changed.
func later(r *Runner, change func(*cache)) {
	c := *r.cache.Load()
	change(&c)
	c.at = c.at.Add(-faultMaxAge)
	r.cache.Store(&c)
	for name, t := range r.tried {
		t.at = t.at.Add(-faultMaxAge)
		r.tried[name] = t
	}
	r.at = time.Time{}
}

// obedientRuntime is a runtime that takes every container; one with a user
// namespace only where the file needs exists, if it is given.
func obedientRuntime(t *testing.T, needs string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "obedient")
	script := `#!/bin/sh
bundle=
for a; do
	case $a in --version) echo "obedient version 1"; echo +SECCOMP; exit;; features) exit 1;; esac
	[ "$last" = --bundle ] && bundle=$a
	last=$a
done
if [ -n "$bundle" ] && [ -n "` + needs + `" ] && ! [ -e "` + needs + `" ] && grep -q uidMappings "$bundle/config.json"; then
	echo no user namespaces >&2
	exit 1
fi
`
	if err := os.WriteFile(path, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// A host that had no user namespaces when hostd started is well again once the
// supplier has mended that: be it the kernel that refused them or the runtime.
func TestRealUserNamespacesMended(t *testing.T) {
	testneeds.Root(t)
	if _, err := cgroup.Detect(cgroup.DefaultRoot); err != nil {
		t.Skipf("needs cgroups: %v", err)
	}
	mended := filepath.Join(t.TempDir(), "mended")
	cfg := config(t)
	cfg.Runtimes = []string{obedientRuntime(t, mended)}
	r := openRunner(t, cfg)
	if err := r.cache.Load().idsErr; err != nil {
		t.Skipf("needs id-mapped mounts: %v", err)
	}
	refuse := func(c *cache) { c.idsErr = errors.New("the kernel has none") }
	wantRefused := func(why string) {
		t.Helper()
		info := r.Info(t.Context())
		if got := info.Faults["obedient"]; !strings.Contains(got, why) || !strings.Contains(got, "isolation.user_namespace") {
			t.Errorf("got faults %q, want %q", info.Faults, why)
		}
	}
	wantRefused("it refuses this host")
	if err := os.WriteFile(mended, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	later(r, func(*cache) {})
	if info := r.Info(t.Context()); !info.UserNamespace || len(info.Problems) > 0 {
		t.Errorf("the runtime was mended: got %+v", info)
	}

	later(r, refuse)
	c := *r.cache.Load()
	c.at = time.Now()
	r.cache.Store(&c)
	wantRefused("the kernel has none")
	later(r, refuse)
	if info := r.Info(t.Context()); !info.UserNamespace || len(info.Problems) > 0 {
		t.Errorf("the kernel was mended: got %+v", info)
	}

	// An image's task has none by a runtime that was chosen while there was no cache.
	if _, err := r.givesIDs(oci.Found{Name: "old"}); err == nil || !strings.Contains(err.Error(), "old wasn't tried with one yet") {
		t.Errorf("got %v, want a refusal", err)
	}
	r.cfg.Isolation.UserNamespace = Off
	later(r, refuse)
	before := r.cache.Load()
	r.Info(t.Context())
	if r.cache.Load() != before {
		t.Error("user namespaces were tried though they are off")
	}
}

// A disk that is mounted over images.cache_dir once hostd runs is used, and what
// is left there of dead tasks is removed.
func TestRealImageCacheReplaced(t *testing.T) {
	testneeds.Root(t)
	cfg := config(t)
	cfg.Runtimes = []string{obedientRuntime(t, "")}
	r := openRunner(t, cfg)
	if err := r.Sweep(func(string) bool { return false }); err != nil {
		t.Fatal(err)
	}
	r.Info(t.Context())
	before, dir := r.images(), cfg.Images.CacheDir
	dead := filepath.Join(dir, "roots", "dead")
	if err := errors.Join(os.Rename(dir, dir+".hidden"), os.MkdirAll(dead, 0o700)); err != nil {
		t.Fatal(err)
	}
	r.at = time.Time{}
	r.Info(t.Context())
	r.sweeps.Wait()
	if c := r.cache.Load(); c.err != nil || c.store == before || c.store.Replaced() {
		t.Errorf("got the cache of before, or none: %v", c.err)
	}
	if _, err := os.Lstat(dead); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a dead task's root: got %v, want that it is removed", err)
	}
}
