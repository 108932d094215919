package image

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// A customer without allowance begins a pull, which another customer joins.
func TestSpentAllowanceFailsOnlyItsCustomer(t *testing.T) {
	const limit = 10 << 20
	srv := newServer(t)
	s := newStore(t, allow(srv), func(c *Config) { c.DownloadBytes = limit })
	ref := mustRef(t, srv.push(t, "app:1", build(t, v1.Config{}, tarOf(t, entry{name: "f", body: noise(1, 1<<20)}))))
	if err := s.allowances.check("spent", limit, true, time.Now()); err != nil {
		t.Fatal(err)
	}
	joined := make(chan struct{})
	srv.wrap = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		<-joined
		next.ServeHTTP(w, r)
	}
	waiters := func() int {
		s.mu.Lock()
		defer s.mu.Unlock()
		if f := s.flights[ref.key("")]; f != nil {
			return f.waiters
		}
		return 0
	}
	results := map[string]chan error{}
	for i, customer := range []string{"spent", "acme"} {
		result := make(chan error, 1)
		results[customer] = result
		go func() {
			_, err := s.Pull(t.Context(), Request{Ref: ref, Customer: customer})
			result <- err
		}()
		for waiters() <= i && len(result) == 0 {
			time.Sleep(time.Millisecond)
		}
	}
	close(joined)
	if err := <-results["spent"]; !errors.Is(err, errOverAllowance) || !strings.Contains(err.Error(), "images.download_limit") {
		t.Errorf("the customer without allowance got %v", err)
	}
	if err := <-results["acme"]; err != nil {
		t.Errorf("the other customer got %v", err)
	}
}
