package image

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/joulecloud/joule/internal/model"
	"github.com/joulecloud/joule/internal/model/hubtest"
)

const weightsBytes = 8 << 20

func smallRepo(token string) hubtest.Repo {
	return hubtest.Repo{Token: token, Files: map[string]hubtest.Content{
		"weights/model #1.safetensors": hubtest.Weights{Bytes: weightsBytes}, "config.json": strings.NewReader("{}"), "empty": strings.NewReader(""),
	}}
}

func allowHosts(hosts ...string) storeOption {
	return func(c *Config) { c.Registries = append(c.Registries, hosts...) }
}

func (s *Store) pullModelFor(t *testing.T, customer string, m Model) (*Image, error) {
	return s.Pull(t.Context(), Request{Model: &m, Customer: customer})
}

func (s *Store) mustPullModel(t *testing.T, customer string, m Model) *Image {
	t.Helper()
	im, err := s.pullModelFor(t, customer, m)
	if err != nil {
		t.Fatal(err)
	}
	return im
}

func TestModelIsFetchedOnceAndMountedReadOnly(t *testing.T) {
	hub, srv := hubtest.New(t), newServer(t)
	s := newStore(t, allow(srv), allowHosts(hub.Hosts()...), func(c *Config) { c.LimitBytes = weightsBytes * 105 / 100 })
	m := Model{Source: "hf://org/name@" + hub.Push("org/name", smallRepo("")), Endpoint: hub.URL}
	hub.BreakAt.Store(weightsBytes / 2)
	first := s.mustPullModel(t, "acme", m)
	if sent := hub.Sent.Load(); sent > weightsBytes*11/10 {
		t.Errorf("the hub sent %d bytes: the broken download didn't resume", sent)
	}
	root := mustMount(t, s, s.mustPull(t, srv.pushNoise(t, "app:1", 1, 10)), "task", RootOptions{Binds: []Bind{{Model: first, ReadOnly: true}}})
	s.Release(first)
	wantFile(t, filepath.Join(root.Binds[0], "config.json"), "{}")
	if st := statOf(t, filepath.Join(root.Binds[0], "weights/model #1.safetensors")); st.Size != weightsBytes || st.Mode&0o777 != 0o444 {
		t.Errorf("got size %d and mode %o", st.Size, st.Mode)
	}
	if err := os.WriteFile(filepath.Join(root.Binds[0], "config.json"), nil, 0o600); err == nil {
		t.Error("the model is writable")
	}

	s.MakeRoom(func() bool { return false }) // a mounted model stays
	requests := hub.Requests.Load()
	s.mustPullModel(t, "acme", m)
	if got := hub.Requests.Load(); got != requests {
		t.Errorf("a cached model took %d requests", got-requests)
	}
	sent := hub.Sent.Load()
	m.Include = []string{"*.safetensors"}
	if got := s.mustPullModel(t, "other", m).Paths(); len(got) != 1 || hub.Sent.Load() > sent+1 {
		t.Errorf("another customer got %q after %d bytes", got, hub.Sent.Load()-sent)
	}
}

func TestModelResumesAfterARestart(t *testing.T) {
	hub := hubtest.New(t)
	s := newStore(t, allowHosts(hub.Hosts()...), func(c *Config) { c.DownloadBytes = weightsBytes * 3 / 2 })
	m := Model{Source: "hf://org/name@" + hub.Push("org/name", smallRepo("")), Endpoint: hub.URL, Include: []string{"weights"}}
	parts, err := s.cfg.hubParts(t.Context(), mustSource(t, m.Source), &m)
	if err != nil {
		t.Fatal(err)
	}
	half := make([]byte, weightsBytes/2)
	_, _ = hubtest.Weights{}.ReadAt(half, 0)
	if err := errors.Join(os.WriteFile(s.path(partialDir, parts[0].partial), half, 0o600), s.Close()); err != nil {
		t.Fatal(err)
	}
	s = openStore(t, s.cfg)
	s.Release(s.mustPullModel(t, "acme", m))
	if sent, used := hub.Sent.Load(), s.Usage().Bytes; sent != weightsBytes/2 || used > weightsBytes*101/100 || used < weightsBytes {
		t.Errorf("the hub sent %d bytes, and the cache has %d", sent, used)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openStore(t, s.cfg)
	s.Release(s.CachedModel(&m, "acme"))
	s.MakeRoom(func() bool { return false })
	if u := s.Usage(); u.Bytes != 0 || u.Layers != 0 {
		t.Errorf("after eviction: got %+v", u)
	}
}

func TestHashGrantsNoAccess(t *testing.T) {
	hub := hubtest.New(t)
	weights := make([]byte, weightsBytes)
	_, _ = hubtest.Weights{}.ReadAt(weights, 0)
	files := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		content := map[string][]byte{"/copy": weights, "/zeros": make([]byte, weightsBytes), "/empty": nil}[r.URL.Path]
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
	}))
	defer files.Close()
	s := newStore(t, allowHosts(append(hub.Hosts(), files.Listener.Addr().String())...))
	private := Model{Source: "hf://org/name@" + hub.Push("org/name", smallRepo("sesame")), Endpoint: hub.URL, Token: "sesame"}
	s.mustPullModel(t, "acme", private)
	used := s.Usage().Bytes
	private.Token, private.Include = "guess", []string{"weights"}
	for _, m := range []Model{private, {Source: files.URL + "/zeros#sha256=" + sha(weights)}, {Source: files.URL + "/empty#sha256=" + sha(weights)}} {
		if _, err := s.pullModelFor(t, "other", m); err == nil || s.CachedModel(&m, "other") != nil {
			t.Errorf("%s: another customer got the private file", m.Source)
		}
	}
	s.mustPullModel(t, "other", Model{Source: files.URL + "/copy#sha256=" + sha(weights)})
	if grown := s.Usage().Bytes - used; grown > weightsBytes/100 {
		t.Errorf("the same file from another origin took %d bytes more", grown)
	}
}

func TestModelRefusals(t *testing.T) {
	hub := hubtest.New(t)
	hub.Push("org/name", smallRepo(""))
	hub.Push("org/paths", hubtest.Repo{Files: map[string]hubtest.Content{"../x": strings.NewReader("x")}})
	hub.Push("org/second", hubtest.Repo{Files: map[string]hubtest.Content{"w": hubtest.Weights{Bytes: weightsBytes, Seed: 1}}})
	s := newStore(t, allowHosts(hub.Hosts()...), func(c *Config) { c.DownloadBytes = weightsBytes * 3 / 2 })
	s.mustPullModel(t, "acme", Model{Source: "hf://org/name", Endpoint: hub.URL})
	for source, want := range map[string]string{
		"hf://org/paths": "must be relative", "hf://org/none": "no such model", "hf://org/name/*.gguf": "no file", "hf://org/second": "images.download_limit",
	} {
		if _, err := s.pullModelFor(t, "acme", Model{Source: source, Endpoint: hub.URL}); err == nil || !strings.Contains(err.Error(), want) || IsTransient(err) {
			t.Errorf("%s: got %v, want %q", source, err, want)
		}
	}
	s.mustPullModel(t, "other", Model{Source: "hf://org/second", Endpoint: hub.URL})
	for unlisted, want := range map[int]string{0: "allows no", 1: "isn't public"} { // the hub, and where it redirects to
		s := newStore(t, allowHosts(hub.Hosts()[1-unlisted]))
		if _, err := s.pullModelFor(t, "acme", Model{Source: "hf://org/name", Endpoint: hub.URL}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestAllowanceRefills(t *testing.T) {
	a, now := allowances{limit: 100, full: map[string]time.Time{}}, time.Now()
	if a.check("acme", 100, true, now) != nil || a.check("acme", 10, true, now) == nil || a.check("acme", 49, true, now.Add(12*time.Hour)) != nil {
		t.Errorf("got %v", a.full)
	}
	if got := fmt.Sprint(diskShare(1000<<30, 900<<30)>>30, diskShare(1000<<30, 100<<30)>>30); got != "500 75" {
		t.Errorf("got cache sizes %s", got)
	}
}

func TestModelPack(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	layer := func(body []byte, kind, path string) mutate.Addendum {
		return mutate.Addendum{Layer: static.NewLayer(body, types.MediaType("application/vnd.cncf.model."+kind)), Annotations: map[string]string{"org.cncf.model.filepath": path}}
	}
	archive := tarOf(t, entry{name: "docs/README", body: "read me", mode: 0o4700, uid: 7}, entry{name: "link", link: "/etc/passwd", kind: '2'})
	artifact, err := mutate.Append(mutate.ConfigMediaType(empty.Image, "application/vnd.cncf.model.config.v1+json"),
		layer([]byte("weights"), "weight.v1.raw", "m.gguf"), layer(gzipped(t, archive), "doc.v1.tar+gzip", "docs/README"))
	if err != nil {
		t.Fatal(err)
	}
	im := s.mustPullModel(t, "acme", Model{Source: "oci://" + srv.push(t, "model:1", artifact)})
	dir := s.path(tmpDir, "model")
	if err := s.linkModel(im, dir); err != nil || !slices.Equal(im.Paths(), []string{"docs/README", "m.gguf"}) {
		t.Fatalf("got %q, %v", im.Paths(), err)
	}
	wantFile(t, dir+"/m.gguf", "weights")
	if st := statOf(t, dir+"/docs/README"); st.Mode&0o7777 != 0o444 || st.Uid != 0 {
		t.Errorf("got mode %o and owner %d", st.Mode, st.Uid)
	}
}

// A layer of most of the cache's size fits, also if its transfer breaks off at a registry without ranges.
func TestLargeLayerNeedsRoomOnce(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv), func(c *Config) { c.LimitBytes = 10 << 20 })
	img := build(t, v1.Config{}, tarOf(t, entry{name: "f", body: noise(4, 9<<20)}))
	ref := srv.push(t, "app:1", img)
	var damage func([]byte) []byte
	srv.wrap = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		r.Header.Del("Range")
		if damage == nil || !strings.HasSuffix(r.URL.Path, blobDigest(t, img, 0)) {
			next.ServeHTTP(w, r)
			return
		}
		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, r)
		body := damage(whole.Body.Bytes())
		damage = nil
		_, _ = w.Write(body)
	}
	damage = func(b []byte) []byte { b[len(b)/2] ^= 1; return b }
	if _, err := s.Pull(t.Context(), Request{Ref: mustRef(t, ref)}); err == nil || s.Usage().Bytes != 0 {
		t.Errorf("a damaged layer: got %v and %+v", err, s.Usage())
	}
	damage = func(b []byte) []byte { return b[:len(b)/2] }
	s.mustPull(t, ref)
}

func mustSource(t *testing.T, text string) model.Source {
	t.Helper()
	source, err := model.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return source
}
