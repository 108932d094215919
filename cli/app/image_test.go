package app

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/joulecloud/joule/internal/testkit"
)

// countingRegistry has one tag, and counts pulls as Docker Hub does.
type countingRegistry struct {
	*testing.T
	image   string
	pulls   atomic.Int32
	refused atomic.Value // the start of the requests that fail
}

func newCountingRegistry(t *testing.T) *countingRegistry {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	r, plain := &countingRegistry{T: t}, registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	r.refused.Store("none")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		line := request.Method + " " + request.URL.Path
		if strings.HasPrefix(line, r.refused.Load().(string)) {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		if strings.HasPrefix(line, "GET /v2/train/manifests/") {
			r.pulls.Add(1)
		}
		plain.ServeHTTP(w, request)
	}))
	t.Cleanup(server.Close)
	r.image = server.Listener.Addr().String() + "/train:1"
	r.push("13.0")
	return r
}

func (r *countingRegistry) push(cuda string) {
	content := testkit.Must(mutate.Config(empty.Image, v1.Config{Env: []string{"CUDA_VERSION=" + cuda}}))
	testkit.NoError(r, remote.Write(testkit.Must(name.ParseReference(r.image)), content))
}

func (r *countingRegistry) reads(cuda string, pulls int32) {
	r.Helper()
	got, err := ReadImage(r.Context(), r.image)
	if err != nil || got.CUDA != cuda || got.Warning != "" || !strings.Contains(got.Pinned, "@") || r.pulls.Load() != pulls {
		r.Errorf("got %+v, %v after %d pulls; want CUDA %s after %d", got, err, r.pulls.Load(), cuda, pulls)
	}
}

func TestASweepCountsAsOnePull(t *testing.T) {
	r := newCountingRegistry(t)
	var sweep sync.WaitGroup
	for range 8 {
		sweep.Go(func() {
			for range 25 {
				r.reads("13.0", 1)
			}
		})
	}
	sweep.Wait()
	r.push("12.8")
	r.reads("12.8", 2)
}

func TestAnImageIsReadWithoutASoundCacheOrHEAD(t *testing.T) {
	r := newCountingRegistry(t)
	r.reads("13.0", 1)
	files := testkit.Must(filepath.Glob(testkit.Must(os.UserCacheDir()) + "/joule/images/*"))
	testkit.WriteFile(t, files[0], strings.Repeat("damage", 100))
	r.reads("13.0", 2)
	r.reads("13.0", 2)
	t.Setenv("XDG_CACHE_HOME", os.DevNull)
	r.reads("13.0", 3)
	r.refused.Store("HEAD")
	r.reads("13.0", 4)
}

func TestAFailedLookUpWarnsAndIsNotCached(t *testing.T) {
	for refused, isPinned := range map[string]bool{"": false, "GET /v2/train/manifests": true, "GET /v2/train/blobs": true} {
		r := newCountingRegistry(t)
		r.refused.Store(refused)
		got, _ := ReadImage(t.Context(), r.image)
		if !strings.Contains(got.Warning, "403") || strings.Contains(got.Pinned, "@") != isPinned {
			t.Errorf("%q fails: got %+v", refused, got)
		}
		r.refused.Store("none")
		r.reads("13.0", r.pulls.Load()+1)
	}
}

func TestAKnownDigestNeedsNoRegistry(t *testing.T) {
	r := newCountingRegistry(t)
	first := testkit.Must(ReadImage(t.Context(), r.image))
	r.refused.Store("")
	if got, err := ReadImage(t.Context(), first.Pinned); got != first {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestAnImageIsKeptFromHostsThatCannotRunIt(t *testing.T) {
	r := newCountingRegistry(t)
	ref := testkit.Must(name.ParseReference(r.image))
	imageFor := func(arch string) v1.Image {
		return testkit.Must(mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: arch}))
	}
	wantLacked := func(what, want string) {
		t.Helper()
		got, err := ReadImage(t.Context(), r.image)
		if err != nil || got.LackedArch != want || got.Warning != "" {
			t.Errorf("%s: got %+v, %v, want it to lack %q", what, got, err, want)
		}
	}
	for arch, lacked := range map[string]string{"amd64": "arm64", "arm64": "amd64", "": ""} {
		testkit.NoError(t, remote.Write(ref, imageFor(arch)))
		wantLacked("an image for "+arch, lacked)
	}
	for archs, lacked := range map[string]string{"amd64 arm64": "", "amd64 s390x": "arm64", "arm64 riscv64": "amd64"} {
		var index v1.ImageIndex = empty.Index
		for arch := range strings.FieldsSeq(archs) {
			platform := &v1.Platform{OS: "linux", Architecture: arch}
			index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: imageFor(arch), Descriptor: v1.Descriptor{Platform: platform}})
		}
		testkit.NoError(t, remote.WriteIndex(ref, index))
		wantLacked("an index for "+archs, lacked)
	}

	cached := testkit.Must(filepath.Glob(filepath.Join(testkit.Must(os.UserCacheDir()), "joule", "images", "*")))
	for _, path := range cached {
		testkit.NoError(t, os.WriteFile(path, []byte(`{"Digest":"sha256:`+filepath.Base(path)+`"}`), 0o600))
	}
	testkit.NoError(t, remote.Write(ref, imageFor("amd64")))
	wantLacked("an image in the cache of release 0.7", "arm64")
}
