package image

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/klauspost/compress/zstd"
)

// indexOf lists entries for a platform, which may be nil.
func indexOf(p *v1.Platform, entries ...mutate.Appendable) v1.ImageIndex {
	var idx v1.ImageIndex = empty.Index
	for _, e := range entries {
		idx = mutate.AppendManifests(idx, mutate.IndexAddendum{Add: e, Descriptor: v1.Descriptor{Platform: p}})
	}
	return idx
}

func (s *server) pushIndex(t *testing.T, idx v1.ImageIndex) string {
	t.Helper()
	ref := s.host + "/multi:1"
	if err := remote.WriteIndex(mustRef(t, ref).registry, idx); err != nil {
		t.Fatal(err)
	}
	return ref
}

func TestCachedImageCostsNoPull(t *testing.T) {
	srv, host := newServer(t), HostPlatform()
	var gets atomic.Int64
	var headStatus atomic.Int64
	srv.wrap = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/manifests/") {
			gets.Add(1)
		}
		if status := headStatus.Load(); r.Method == http.MethodHead && status != 0 {
			w.WriteHeader(int(status))
			return
		}
		next.ServeHTTP(w, r)
	}
	s := newStore(t, allow(srv))
	pull := func(what, ref string, want v1.Image, wantGets int64) {
		t.Helper()
		gets.Store(0)
		im := s.mustPull(t, ref)
		if id, _ := want.Digest(); im.ID != id.String() || im.Stale != nil || gets.Load() != wantGets {
			t.Errorf("%s: got %s (%v) by %d GETs, want %s by %d", what, im.ID, im.Stale, gets.Load(), id, wantGets)
		}
	}
	a, b := build(t, v1.Config{}, tarOf(t, entry{name: "a"})), build(t, v1.Config{}, tarOf(t, entry{name: "b"}))
	ref := srv.pushIndex(t, indexOf(&host, a))
	pull("first", ref, a, 2)
	pull("again", ref, a, 0)
	pull("another index of the same image", srv.pushIndex(t, indexOf(&host, a, b)), a, 2)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openStore(t, s.cfg)
	pull("after a restart", ref, a, 0)
	pull("the tag has moved", srv.push(t, "multi:1", b), b, 1)
	pull("again", ref, b, 0)
	for _, status := range []int64{http.StatusMethodNotAllowed, http.StatusNotImplemented, http.StatusOK} {
		headStatus.Store(status)
		pull("HEAD gives no digest", ref, b, 1)
	}
}

func TestIndexWithinIndex(t *testing.T) {
	srv, host, other := newServer(t), HostPlatform(), v1.Platform{OS: "linux", Architecture: "s390x"}
	s := newStore(t, allow(srv))
	mine, foreign := build(t, v1.Config{}, tarOf(t, entry{name: "a"})), buildFor(t, other, v1.Config{}, tarOf(t, entry{name: "b"}))
	idx := indexOf(nil, indexOf(&other, foreign), indexOf(&host, indexOf(&host, mine)))
	if want, _ := mine.Digest(); s.mustPull(t, srv.pushIndex(t, idx)).ID != want.String() {
		t.Error("got another image than this host's")
	}
	for range indexesMax {
		idx = indexOf(nil, idx)
	}
	if _, err := s.Pull(t.Context(), Request{Ref: mustRef(t, srv.pushIndex(t, idx))}); err == nil || !strings.Contains(err.Error(), "lead to no image") {
		t.Errorf("too deep: got %v", err)
	}
}

func TestVariants(t *testing.T) {
	defer func(was func() string) { hostLevel = was }(hostLevel)
	hostLevel = func() string { return levelOf(strings.Fields("cx16 lahf_lm popcnt pni sse4_1 sse4_2 ssse3 avx")) }
	for listed, want := range map[string]string{
		"amd64/v3 amd64/v2 amd64": "linux/amd64", "amd64/v3 amd64/v2": "linux/amd64/v2", "arm64/v9 arm64/v8": "linux/arm64/v8",
		"amd64/v3": "it is for linux/amd64/v3, this host is linux/amd64/v2",
	} {
		var entries []v1.Descriptor
		for text := range strings.FieldsSeq(listed) {
			p, _ := v1.ParsePlatform("linux/" + text)
			entries = append(entries, v1.Descriptor{Platform: p})
		}
		i, err := pickPlatform(entries, v1.Platform{OS: "linux", Architecture: listed[:5]})
		got := entries[i].Platform.String()
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", listed, got, want)
		}
	}
}

func TestZstdWithSkippableFrames(t *testing.T) {
	z, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, first := range []byte{0x50, 0x5f} {
		skip := []byte{first, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, '?'}
		r, done, err := decompress(bufio.NewReader(bytes.NewReader(append(z.EncodeAll([]byte("layer"), skip), skip...))))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); string(got) != "layer" || err != nil {
			t.Errorf("got %q, %v", got, err)
		}
		done()
	}
}
