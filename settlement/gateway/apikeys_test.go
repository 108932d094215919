package gateway

import (
	"crypto/sha256"
	"io"
	"net/http"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func keyOf(name string, perMinute uint32) *joulev1.ServiceKey {
	hash := sha256.Sum256([]byte("jk-" + name))
	return &joulev1.ServiceKey{Name: name, Sha256: hash[:], RequestsPerMinute: perMinute}
}

func (f *fixture) requireKeys(version uint64, keys ...*joulev1.ServiceKey) {
	f.rules(func(s *joulev1.Service) { s.RequireKey, s.Keys, s.KeysVersion = true, keys, version })
}

// withHeaders makes a request with pairs of names and values.
func (f *fixture) withHeaders(pairs ...string) answered {
	r := request(f.t.Context(), http.MethodGet, f.users.URL, "/", nil)
	for i := 0; i < len(pairs); i += 2 {
		r.Header.Set(pairs[i], pairs[i+1])
	}
	return do(f.users.Client(), r)
}

func echoKey(w http.ResponseWriter, r *http.Request) {
	_, _ = io.WriteString(w, r.Header.Get(keyHeader)+r.Header.Get("Joule_key")+"|"+r.Header.Get("Authorization"))
}

func TestAPIKeys(t *testing.T) {
	f := one(t, echoKey)
	if got := f.withHeaders("Authorization", "Bearer own", keyHeader, "forged", "Joule_key", "forged"); got.body != "|Bearer own" {
		t.Errorf("without require_key: got %q", got.body)
	}
	f.requireKeys(0)
	if got := f.withHeaders("Authorization", "Bearer jk-web"); got.status != http.StatusServiceUnavailable {
		t.Errorf("before the keys are known: got %d", got.status)
	}
	f.requireKeys(5, keyOf("web", 0))
	before := f.table.Loads()[0]
	for _, value := range []string{"", "Bearer", "Bearer ", "Bearer jk-other", "Basic jk-web", "jk-web"} {
		got := f.withHeaders("Authorization", value)
		if got.status != http.StatusUnauthorized || got.header.Get("WWW-Authenticate") == "" {
			t.Errorf("%q: got %d", value, got.status)
		}
	}
	if after := f.table.Loads()[0]; after.Requests != before.Requests || after.Waiting != 0 {
		t.Errorf("refused requests count as load: %v", after)
	}
	for _, value := range []string{"Bearer jk-web", "bearer  jk-web"} {
		if got := f.withHeaders("Authorization", value); got.body != "web|" {
			t.Errorf("%q: got %d %q, want the key's name and not the key", value, got.status, got.body)
		}
	}
	f.requireKeys(0) // a restarted server that hasn't reached Nomad
	if got := f.withHeaders("Authorization", "Bearer jk-web"); got.status != http.StatusOK {
		t.Errorf("while no server knows the keys: got %d", got.status)
	}
	f.requireKeys(6)
	if got := f.withHeaders("Authorization", "Bearer jk-web"); got.status != http.StatusUnauthorized {
		t.Errorf("revoked: got %d", got.status)
	}
}

func TestRateLimitOfAKey(t *testing.T) {
	f := one(t, echoKey)
	f.requireKeys(1, keyOf("slow", 1), keyOf("free", 0))
	f.withHeaders("Authorization", "Bearer jk-slow")
	got := f.withHeaders("Authorization", "Bearer jk-slow")
	if got.status != http.StatusTooManyRequests || got.header.Get("Retry-After") == "" {
		t.Errorf("got %d, %v", got.status, got.header)
	}
	if got := f.withHeaders("Authorization", "Bearer jk-free"); got.status != http.StatusOK {
		t.Errorf("another key: got %d", got.status)
	}
	if keys := f.table.Loads()[0].Keys; len(keys) != 2 || keys[1].Requests != 1 || keys[1].Limited != 1 {
		t.Errorf("got counts %v", keys)
	}
}

func TestNewestKeysWin(t *testing.T) {
	stale := &joulev1.Service{RequireKey: true, KeysVersion: 3, Keys: []*joulev1.ServiceKey{keyOf("revoked", 0)}}
	got := mergeReports([]*joulev1.Service{{}, stale, {RequireKey: true, KeysVersion: 4}, stale}, true)
	if !got.RequireKey || len(got.Keys) != 0 {
		t.Errorf("got %v", got)
	}
}

func TestRetryAvoidsATask(t *testing.T) {
	f := one(t, echoKey)
	f.requireKeys(1, keyOf("map", 0))
	ask := func() string {
		return f.withHeaders("Authorization", "Bearer jk-map", avoidHeader, "L7").header.Get("App")
	}
	if got := ask(); got != "one" {
		t.Errorf("with one task: got %q", got)
	}
	f.slot(2, f.host(8, 1, f.app("two", echoKey)), 8, 1, running)
	for range 4 {
		if got := ask(); got != "two" {
			t.Errorf("got %q", got)
		}
	}
}
