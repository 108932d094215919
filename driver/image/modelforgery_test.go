package image

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/klauspost/compress/zstd"
)

func TestLoginPageGrantsNoAccess(t *testing.T) {
	weights, login := bytes.Repeat([]byte("w"), 1000), "<h1>Please sign in</h1>"
	for name, refuse := range map[string]http.HandlerFunc{
		"with ranges": func(w http.ResponseWriter, r *http.Request) {
			http.ServeContent(w, r, "", time.Time{}, strings.NewReader(login))
		},
		"of the same size": func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprintf(w, "%1000s", login) },
	} {
		files := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") != "Bearer sesame" {
				refuse(w, r)
				return
			}
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(weights))
		}))
		t.Cleanup(files.Close)
		s := newStore(t, allowHosts(files.Listener.Addr().String()))
		source := files.URL + "/m.gguf#sha256=" + sha(weights)
		s.mustPullModel(t, "acme", Model{Source: source, Token: "sesame"})
		if _, err := s.pullModelFor(t, "other", Model{Source: source}); err == nil {
			t.Errorf("a login page %s has given another customer the private file", name)
		}
	}
}

// A registry sends other files as one whole zstd frame, and breaks off before the digest could be checked.
func TestCutOffArchiveIsNotKept(t *testing.T) {
	srv := newServer(t)
	genuine := static.NewLayer(tarOf(t, entry{name: "m.gguf", body: "genuine"}), "application/vnd.cncf.model.weight.v1.tar")
	artifact, err := mutate.AppendLayers(mutate.ConfigMediaType(empty.Image, "application/vnd.cncf.model.config.v1+json"), genuine)
	if err != nil {
		t.Fatal(err)
	}
	ref := srv.push(t, "model:1", artifact)
	host, name, _ := strings.Cut(ref, "/")
	digest, _ := genuine.Digest()
	size, _ := genuine.Size()
	encoder, _ := zstd.NewWriter(io.Discard)
	forged := encoder.EncodeAll(tarOf(t, entry{name: "m.gguf", body: "forged"}), nil)
	honest := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: host})
	forger := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !strings.HasSuffix(r.URL.Path, digest.Hex):
			honest.ServeHTTP(w, r)
		case r.Header.Get("Range") == "":
			w.Header().Set("Content-Length", fmt.Sprint(size))
			_, _ = w.Write(forged)
		default:
			w.Header().Set("Content-Length", fmt.Sprint(size-int64(len(forged))))
			w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", len(forged), size-1, size))
			w.WriteHeader(http.StatusPartialContent)
		}
	}))
	defer forger.Close()
	s := newStore(t, allow(srv), allowHosts(forger.Listener.Addr().String()))
	if _, err := s.pullModelFor(t, "other", Model{Source: "oci://" + forger.Listener.Addr().String() + "/" + name}); err == nil {
		t.Error("the forged archive was accepted")
	}
	dir := s.path(tmpDir, "model")
	if err := s.linkModel(s.mustPullModel(t, "acme", Model{Source: "oci://" + ref}), dir); err != nil {
		t.Fatal(err)
	}
	wantFile(t, dir+"/m.gguf", "genuine")
}
