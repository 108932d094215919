package demo

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"
)

// version is one of the demo's service, such as "3-slow": a number and how it behaves.
type version string

const (
	versionVariable = "DEMO_VERSION"
	versionHeader   = "Demo-Version"

	slowStart  = 5 * time.Second
	crashAfter = time.Second
)

var errCrash = errors.New("this version of the service crashes")

func (v version) is(kind string) bool { return strings.HasSuffix(string(v), "-"+kind) }

// bad says whether the version's deployment must fail.
func (v version) bad() bool { return v.is("broken") || v.is("crashing") }

// serve runs the server as the version does. When ctx ends it finishes its requests.
func (v version) serve(ctx context.Context, s *http.Server) error {
	good := s.Handler
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(versionHeader, string(v))
		if v.is("broken") {
			http.Error(w, "this version is broken", http.StatusInternalServerError)
			return
		}
		good.ServeHTTP(w, r)
	})
	if v.is("slow") {
		pause(ctx, slowStart)
	}
	ended := make(chan error, 2)
	go func() { ended <- s.ListenAndServe() }()
	if v.is("crashing") {
		time.AfterFunc(crashAfter, func() { ended <- errCrash })
	}
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return s.Shutdown(context.WithoutCancel(ctx))
	}
}
