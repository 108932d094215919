package image

import (
	"net/http"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// Who mistypes an image's name, or forgets its login, reads that, and no codes.
func TestNoSuchImage(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	srv.push(t, "app:1", build(t, v1.Config{}, tarOf(t, entry{name: "f", body: "f"})))
	refused := func(ref string, want ...string) {
		t.Helper()
		_, err := s.Pull(t.Context(), Request{Ref: mustRef(t, srv.host+"/"+ref)})
		if err == nil {
			t.Fatalf("%s: got an image", ref)
		}
		for _, w := range append(want, srv.host) {
			if !strings.Contains(err.Error(), w) {
				t.Errorf("%s: got %q, want %q in it", ref, err, w)
			}
		}
		if IsTransient(err) || strings.Contains(err.Error(), "UNKNOWN") || strings.Contains(err.Error(), "GET ") {
			t.Errorf("%s: got %q", ref, err)
		}
	}
	refused("app:2", "has no image app 2: check the name")
	refused("ap:1", "has no image ap 1: check the name")
	srv.wrap = func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
		w.WriteHeader(http.StatusUnauthorized)
	}
	refused("private:1", "refuses it (401)", "auth in the task's config")
}
