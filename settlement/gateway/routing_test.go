package gateway

import (
	"net/http"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// twoTasks has the leases 7 and 8, whose apps are "one" and "two", and accepts the key jk-map.
func twoTasks(t *testing.T, app http.HandlerFunc) *fixture {
	f := one(t, app)
	f.requireKeys(1, keyOf("map", 0))
	f.slot(2, f.host(8, 1, f.app("two", app)), 8, 1, running)
	return f
}

func TestW11_ClientChoosesTasksUnseen(t *testing.T) {
	f := twoTasks(t, func(w http.ResponseWriter, r *http.Request) { _ = r.Header.Write(w) })
	plain := f.withHeaders("Authorization", "Bearer jk-map").body
	for _, c := range []struct {
		headers []string
		want    string
	}{
		{[]string{onlyHeader, "L7"}, "one"},
		{[]string{onlyHeader, "L9, L8"}, "two"},
		{[]string{neverHeader, "L9,L7"}, "two"},
		{[]string{onlyHeader, "L7,L8", neverHeader, "L8", timeLimitHeader, "1h"}, "one"},
		{[]string{onlyHeader, "L7", avoidHeader, "L7"}, "one"},
	} {
		for range 4 {
			got := f.withHeaders(append(c.headers, "Authorization", "Bearer jk-map")...)
			if got.header.Get("App") != c.want || got.body != plain {
				t.Errorf("%q: app %q got the headers\n%swant app %q and\n%s", c.headers, got.header.Get("App"), got.body, c.want, plain)
			}
		}
	}
}

func TestBadRoutingHeaders(t *testing.T) {
	f := twoTasks(t, echoKey)
	for name, value := range map[string]string{onlyHeader: "seven", neverHeader: "L-1", timeLimitHeader: "0s"} {
		got := f.withHeaders("Authorization", "Bearer jk-map", name, value)
		if got.status != http.StatusBadRequest || !strings.Contains(got.body, name) || !strings.Contains(got.body, value) {
			t.Errorf("%s: got %d %s", name, got.status, got.body)
		}
	}
}

func TestOnlyKeysChooseTasks(t *testing.T) {
	f := one(t, echoKey)
	if got := f.withHeaders(neverHeader, "L7"); got.status != http.StatusOK {
		t.Errorf("got %d %s", got.status, got.body)
	}
}

func TestRequestWithoutAllowedTaskGrowsThePool(t *testing.T) {
	f := one(t, echoKey)
	f.requireKeys(1, keyOf("map", 0))
	f.rules(func(s *joulev1.Service) { s.MaxConcurrency, s.WaitMs = 4, 3_600_000 })
	answer := make(chan answered, 1)
	go func() { answer <- f.withHeaders("Authorization", "Bearer jk-map", neverHeader, "L7") }()
	f.awaitWaiting(1 + 4) // the request, and the room that it can't use
	if got := f.withHeaders("Authorization", "Bearer jk-map"); got.status != http.StatusOK {
		t.Errorf("a request behind the waiting one: got %d", got.status)
	}
	f.slot(2, f.host(8, 1, f.app("two", echoKey)), 8, 1, running)
	if got := <-answer; got.header.Get("App") != "two" {
		t.Errorf("got %d from %q", got.status, got.header.Get("App"))
	}
}

func TestTimeLimitEndsARequest(t *testing.T) {
	f := twoTasks(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	got := f.withHeaders("Authorization", "Bearer jk-map", onlyHeader, "L8", timeLimitHeader, "20ms")
	if got.status != http.StatusGatewayTimeout || got.header.Get("Joule-Error") != "time-limit" || got.header.Get("Joule-Instance") != "L8" {
		t.Errorf("got %d %v", got.status, got.header)
	}
}
