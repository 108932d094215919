package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// fromPeer serves a request of that peer. Those in 10.0.0.0/8 are trusted proxies.
func (f *fixture) fromPeer(peer string, h http.Header) *httptest.ResponseRecorder {
	f.handler.Trust(TrustedProxies{netip.MustParsePrefix("10.0.0.0/8")})
	w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "http://"+address, nil)
	r.RemoteAddr, r.Header = peer+":1", h
	f.handler.ServeHTTP(w, r)
	return w
}

func TestWhoTheTaskTakesForItsUser(t *testing.T) {
	f := one(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, r.Header["X-Forwarded-For"], r.Header["X-Forwarded-Proto"], r.Header)
	})
	for _, tc := range []struct{ peer, chain, scheme, want string }{
		{"192.0.2.1", "203.0.113.9", "https", "[192.0.2.1] [http]"},
		{"10.0.0.1", "203.0.113.9", "HTTPS", "[203.0.113.9] [https]"},
		{"[::ffff:10.0.0.1]", "[2001:db8::1]:443", "gopher", "[2001:db8::1] [http]"},
		{"10.0.0.1", "192.0.2.6, 203.0.113.9:80\n10.0.0.2", "https, http", "[203.0.113.9] [https]"},
		{"10.0.0.1", "10.0.0.6, 203.0.113.9", "https, http", "[203.0.113.9] [http]"},
		{"10.0.0.1", "192.0.2.6, unknown", "", "[10.0.0.1] [http]"},
		{"10.0.0.1", "", "https", "[10.0.0.1] [https]"},
	} {
		h := http.Header{"X-Forwarded-For": strings.Split(tc.chain, "\n"), "X-Forwarded-Proto": {tc.scheme}}
		forged := []string{"Forwarded", "X-Real-IP", "X_Forwarded_For", "X-Real_IP"}
		if tc.peer == "192.0.2.1" {
			forged = append(forged, "X-Forwarded-Host", "X-Forwarded-Port", "X-Forwarded-Ssl", "True-Client-IP", "CF-Connecting-IP")
		}
		for _, name := range forged {
			h.Set(name, "forged")
		}
		if got := f.fromPeer(tc.peer, h).Body.String(); !strings.HasPrefix(got, tc.want) || strings.Contains(got, "forged") {
			t.Errorf("%+v: got %s", tc, got)
		}
	}
}

func TestUsersOfOneProxyAreCountedApart(t *testing.T) {
	f := one(t, func(http.ResponseWriter, *http.Request) {})
	for range DefaultLimits().ClientRequests {
		f.handler.admit(netip.MustParseAddr("192.0.2.1"))
	}
	for _, tc := range []struct {
		peer, user string
		want       int
	}{{"10.0.0.1", "192.0.2.1", 429}, {"10.0.0.1", "192.0.2.2", 200}, {"192.0.2.1", "192.0.2.2", 429}} {
		if got := f.fromPeer(tc.peer, http.Header{"X-Forwarded-For": {tc.user}}).Code; got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

func TestCookieAttributesFollowTheScheme(t *testing.T) {
	f := one(t, func(http.ResponseWriter, *http.Request) {})
	f.rules(func(s *joulev1.Service) { s.Affinity = true })
	for scheme, want := range map[string]string{"http": "HttpOnly; SameSite=Lax", "https": "HttpOnly; Secure; SameSite=None; Partitioned"} {
		if got := f.fromPeer("10.0.0.1", http.Header{"X-Forwarded-Proto": {scheme}}).Header().Get("Set-Cookie"); !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want %q", scheme, got, want)
		}
	}
	if got := f.fromPeer("10.0.0.1", http.Header{"Cookie": {"joule-task=3; joule-task=7"}}).Header().Get("Set-Cookie"); got != "" {
		t.Errorf("an older cookie hides the newer one: got %q", got)
	}
}
