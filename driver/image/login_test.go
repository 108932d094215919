package image

import (
	"net/http"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// A job's login opens an image for that job alone, also once it is in everybody's cache.
func TestLoginIsOneJobs(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	img := build(t, v1.Config{}, tarOf(t, entry{name: "f", body: "secret"}))
	digest, err := img.Digest()
	if err != nil {
		t.Fatal(err)
	}
	srv.push(t, "private:1", img)
	srv.wrap = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if user, password, ok := r.BasicAuth(); !ok || user != "ada" || password != "right" {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	}
	pull := func(ref Ref) error {
		im, err := s.Pull(t.Context(), Request{Ref: ref})
		if err == nil {
			s.Release(im)
		}
		return err
	}
	for _, text := range []string{srv.host + "/private:1", srv.host + "/private@" + digest.String()} {
		ref, err := ParseRef(text)
		if err != nil {
			t.Fatal(err)
		}
		right, wrong := Login{Username: "ada", Password: "right"}, Login{Username: "ada", Password: "wrong"}
		if err := pull(ref.With(right)); err != nil {
			t.Fatalf("%s with the right password: %v", text, err)
		}
		for name, r := range map[string]Ref{"without a login": ref, "with a wrong one": ref.With(wrong)} {
			if err := pull(r); err == nil || !strings.Contains(err.Error(), "401") {
				t.Errorf("%s %s: got %v, want to be refused", text, name, err)
			}
		}
	}
	// A pinned image needs no registry, for who could read it.
	srv.Close()
	ref, err := ParseRef(srv.host + "/private@" + digest.String())
	if err != nil {
		t.Fatal(err)
	}
	if err := pull(ref.With(Login{Username: "ada", Password: "right"})); err != nil {
		t.Errorf("with the registry away: %v", err)
	}
	if err := pull(ref); err == nil {
		t.Error("with the registry away, a job without a login got the image")
	}
}

func TestOptionalLogin(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	srv.push(t, "public:1", build(t, v1.Config{}, tarOf(t, entry{name: "f", body: "x"})))
	srv.wrap = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("Authorization") != "" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	}
	ref, err := ParseRef(srv.host + "/public:1")
	if err != nil {
		t.Fatal(err)
	}
	for optional, want := range map[bool]bool{true: true, false: false} {
		im, err := s.Pull(t.Context(), Request{Ref: ref.With(Login{Username: "old", Password: "old", Optional: optional})})
		if (err == nil) != want {
			t.Errorf("optional %t: got %v", optional, err)
		}
		if err == nil {
			s.Release(im)
		}
	}
}

func TestServesFrom(t *testing.T) {
	for _, tt := range []struct {
		image, server string
		want          bool
	}{
		{"redis", "", true}, {"redis", "docker.io", true}, {"redis", "https://index.docker.io/v1/", true}, {"redis", "ghcr.io", false},
		{"ghcr.io/a/b:1", "ghcr.io", true}, {"ghcr.io/a/b:1", "https://GHCR.io/a", true}, {"ghcr.io/a/b:1", "docker.io", false},
		{"r.example:5000/a", "r.example:5000", true}, {"r.example:5000/a", "r.example", false}, {"oci:local/x", "docker.io", true},
	} {
		ref, err := ParseRef(tt.image)
		if err != nil {
			t.Fatal(err)
		}
		if got := ref.MatchesServer(tt.server); got != tt.want {
			t.Errorf("%s from %s: got %t", tt.image, tt.server, got)
		}
	}
}
