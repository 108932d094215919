package image

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// busy has a registry turn the first n requests of a path away.
func busy(srv *server, path string, n int32, status int, after string) *atomic.Int32 {
	asked := &atomic.Int32{}
	srv.wrap = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.Contains(r.URL.Path, path) && asked.Add(1) <= n {
			if after != "" {
				w.Header().Set("Retry-After", after)
			}
			w.WriteHeader(status)
			_, _ = w.Write([]byte(`{"errors":[{"code":"TOOMANYREQUESTS","message":"slow down"}]}`))
			return
		}
		next.ServeHTTP(w, r)
	}
	return asked
}

// A registry that is busy now and then is asked again, not before it says.
func TestBusyRegistry(t *testing.T) {
	for _, path := range []string{"/v2/", "/manifests/", "/blobs/"} {
		for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
			srv := newServer(t)
			s := newStore(t, allow(srv))
			ref := srv.push(t, "app:1", layered(t))
			busy(srv, path, 1, status, "1")
			began := time.Now()
			if im, err := s.Pull(t.Context(), Request{Ref: mustRef(t, ref)}); err != nil || im.Fetched.LayersDone == 0 {
				t.Errorf("%s, %d: got %+v, %v", path, status, im, err)
			}
			if took := time.Since(began); took < time.Second {
				t.Errorf("%s, %d: asked again after %v, want 1s at least", path, status, took)
			}
		}
	}
	// More often than a registry that fails is asked, and whoever waits hears why.
	srv := newServer(t)
	s := newStore(t, allow(srv))
	s.retry, s.tells = time.Millisecond, time.Millisecond
	ref := srv.push(t, "app:1", layered(t))
	busy(srv, "/manifests/", 3*triesInVain, http.StatusTooManyRequests, "")
	heard := false
	_, err := s.Pull(t.Context(), Request{Ref: mustRef(t, ref), Progress: func(p Progress) { heard = heard || p.Waits != nil && strings.Contains(p.Waits.Error(), "slow down") }})
	if err != nil || !heard {
		t.Errorf("got %v, heard of the wait: %v", err, heard)
	}
}

// Where the pull has no time for it, its end comes at once and names the reason.
func TestBusyForLongerThanThePull(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	ref := srv.push(t, "app:1", layered(t))
	asked := busy(srv, "/manifests/", 1000, http.StatusTooManyRequests, "3600")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	began := time.Now()
	_, err := s.Pull(ctx, Request{Ref: mustRef(t, ref)})
	if err == nil || !strings.Contains(err.Error(), "slow down") || !strings.Contains(err.Error(), "1h0m0s") || !IsTransient(err) {
		t.Errorf("got %v, want the registry's words, and that it may pass", err)
	}
	if took := time.Since(began); took > 30*time.Second || asked.Load() != 1 {
		t.Errorf("asked %d times in %v, want once", asked.Load(), took)
	}
	// Without that word it is asked until the time is over.
	busy(srv, "/manifests/", 1_000_000, http.StatusServiceUnavailable, "")
	ctx, cancel = context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := s.Pull(ctx, Request{Ref: mustRef(t, ref)}); err == nil || !strings.Contains(err.Error(), "slow down") || !IsTransient(err) {
		t.Errorf("got %v, want the registry's words, and that it may pass", err)
	}
}

// An image that is here is used at once while its registry is busy.
func TestBusyRegistryOfACachedImage(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	ref := srv.push(t, "app:1", layered(t))
	s.mustPull(t, ref)
	busy(srv, "/v2/", 1000, http.StatusTooManyRequests, "60")
	if im := s.mustPull(t, ref); im.Stale == nil {
		t.Errorf("got %+v, want it marked as stale", im)
	}
}

func TestWhatMayPass(t *testing.T) {
	srv := newServer(t)
	s := newStore(t, allow(srv))
	s.retry = time.Millisecond
	pull := func(ref string) error {
		t.Helper()
		_, err := s.Pull(t.Context(), Request{Ref: mustRef(t, ref)})
		if err == nil {
			t.Fatalf("%s: got no error", ref)
		}
		return err
	}
	if err := pull(srv.host + "/absent:1"); IsTransient(err) {
		t.Errorf("an image that isn't there: got %v, which may pass", err)
	}
	ref := srv.push(t, "app:1", build(t, v1.Config{}, tarOf(t, entry{name: "f", body: "x"})))
	busy(srv, "/manifests/", 1000, http.StatusBadGateway, "")
	if err := pull(ref); !IsTransient(err) {
		t.Errorf("a registry that is broken: got %v, which may not pass", err)
	}
	srv.Close()
	if err := pull(ref); !IsTransient(err) {
		t.Errorf("a registry that is away: got %v, which may not pass", err)
	}
	if IsTransient(errors.New("no room")) {
		t.Error("any other failure may pass")
	}
}

func TestRetryAfter(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for text, want := range map[string]time.Duration{
		"": 0, "7": 7 * time.Second, "-1": 0, "soon": 0, "Fri, 02 Jan 2026 03:05:05 GMT": time.Minute, "Fri, 02 Jan 2026 03:00:00 GMT": 0,
	} {
		if got := retryAfter(text, now); got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
}
