package nomad

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestService(t *testing.T) {
	pool := []any{map[string]any{"active": 1}}
	for name, tc := range map[string]struct {
		service any
		want    *Service
	}{
		"none":      {nil, nil},
		"port only": {map[string]any{"port": 8080}, &Service{Namespace: "acme", Job: "job", Group: "group", Port: 8080, MaxConcurrency: 32, MaxWebSockets: 1000, Start: 5 * time.Minute, Active: 1}},
		"all": {[]any{map[string]any{"port": "80", "names": []any{"Chat.Example.com"}, "max_concurrency": 4, "retry": "all", "affinity": true, "wait": " 2m", "max_websockets": 7}},
			&Service{Namespace: "acme", Job: "job", Group: "group", Port: 80, Names: []string{"chat.example.com"}, MaxConcurrency: 4, MaxWebSockets: 7,
				Wait: 2 * time.Minute, Start: 5 * time.Minute, RetryAll: true, Affinity: true, Active: 1}},
	} {
		alloc, node := placed(map[string]any{"pool": pool, "service": tc.service})
		c := fakeNomad(t, alloc, node)
		got, err := c.Service(t.Context(), "a1", "main")
		if diff := cmp.Diff(tc.want, got); err != nil || diff != "" {
			t.Errorf("%s: %v (-want +got)\n%s", name, err, diff)
		}
		if _, err := c.Task(t.Context(), "a1", "main"); err != nil {
			t.Errorf("%s: a lease is refused: %v", name, err)
		}
	}
	alloc, node := placed(nil)
	if _, err := fakeNomad(t, alloc, node).Service(t.Context(), "a2", "main"); !errors.Is(err, ErrNoAllocation) {
		t.Errorf("no such allocation: got %v", err)
	}
}

// A job whose service makes no sense gets no lease, and hears why.
func TestBadServices(t *testing.T) {
	pool := map[string]any{"active": 1}
	for want, config := range map[string]map[string]any{
		"add a block such as pool":      {"service": map[string]any{"port": 80}},
		"want one block":                {"pool": pool, "service": "x"},
		"service.port: must be":         {"pool": pool, "service": map[string]any{"port": 65536}},
		"from 1 to 65535, got <nil>":    {"pool": pool, "service": map[string]any{}},
		"service.max_concurrency":       {"pool": pool, "service": map[string]any{"port": 80, "max_concurrency": 0}},
		"service.max_websockets":        {"pool": pool, "service": map[string]any{"port": 80, "max_websockets": -1}},
		`such as "2m", got 120`:         {"pool": pool, "service": map[string]any{"port": 80, "wait": 120}},
		`such as "2m", got 2h`:          {"pool": pool, "service": map[string]any{"port": 80, "wait": "2h"}},
		`"all" or "never", got often`:   {"pool": pool, "service": map[string]any{"port": 80, "retry": "often"}},
		"must be true or false":         {"pool": pool, "service": map[string]any{"port": 80, "affinity": "cookie"}},
		"must be a list":                {"pool": pool, "service": map[string]any{"port": 80, "names": "a.example"}},
		"got 10.0.0.7":                  {"pool": pool, "service": map[string]any{"port": 80, "names": []any{"10.0.0.7"}}},
		"got localhost":                 {"pool": pool, "service": map[string]any{"port": 80, "names": []any{"localhost"}}},
		"got a.example:80":              {"pool": pool, "service": map[string]any{"port": 80, "names": []any{"a.example:80"}}},
		"got *.example.com":             {"pool": pool, "service": map[string]any{"port": 80, "names": []any{"*.example.com"}}},
		"service.names: at most 16":     {"pool": pool, "service": map[string]any{"port": 80, "names": make([]any, 17)}},
		"host names such as \"chat.exa": {"pool": pool, "service": map[string]any{"port": 80, "names": []any{strings.Repeat("a.", 130) + "b"}}},
	} {
		alloc, node := placed(config)
		c := fakeNomad(t, alloc, node)
		_, err := c.Task(t.Context(), "a1", "main")
		_, serr := c.Service(t.Context(), "a1", "main")
		for _, err := range []error{err, serr} {
			if !errors.Is(err, ErrBadTerms) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	}
}

func TestBadProtocols(t *testing.T) {
	for want, block := range map[string]map[string]any{
		`"http" or "tcp", got udp`:      {"protocol": "udp"},
		`needs protocol = "tcp"`:        {"passthrough": true},
		"service.private: must be true": {"private": "yes"},
		"service.retry: is for HTTP":    {"protocol": "tcp", "retry": "all"},
		"has no public names":           {"private": true, "names": []any{"a.example"}},
	} {
		block["port"] = 80
		if _, err := readService(map[string]any{"pool": map[string]any{}, "service": block}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
