package demo

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"
)

// Version names a release of the demo's service, such as "3-slow": a number and a
// behaviour.
type Version string

const (
	versionVariable = "DEMO_VERSION"
	VersionHeader   = "Demo-Version"

	slowStart  = 5 * time.Second
	crashAfter = time.Second
)

var errCrash = errors.New("this version of the service crashes")

func (v Version) is(kind string) bool { return strings.HasSuffix(string(v), "-"+kind) }

// Bad says whether the version's deployment must fail.
func (v Version) Bad() bool { return v.is("broken") || v.is("crashing") }

// serve runs the server as the version does. When ctx ends it finishes its requests.
func (v Version) serve(ctx context.Context, s *http.Server) error {
	good := s.Handler
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(VersionHeader, string(v))
		if v.is("broken") {
			http.Error(w, "this version is broken", http.StatusInternalServerError)
			return
		}
		good.ServeHTTP(w, r)
	})
	if v.is("slow") {
		Sleep(ctx, slowStart)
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
