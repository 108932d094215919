package session

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"

	"github.com/joulecloud/joule/driver/session/sessiontest"
)

// A host whose place another machine has says so, and asks ever more seldom, but
// takes its place once it is free.
func TestAnotherMachineIsHeard(t *testing.T) {
	var asked atomic.Int32
	f := start(t, func(c *Config) { c.BackoffMin, c.BackoffMax = time.Millisecond, 10*time.Millisecond })
	f.srv.Set(func(h *sessiontest.Hooks) {
		h.Hello = func(*joulev1.Hello) error {
			asked.Add(1)
			return sessiontest.Refuse(connect.CodeAborted, joulev1.ErrorReason_ERROR_REASON_CONFLICT, "another machine speaks as host h1")
		}
	})
	f.srv.Stop()
	f.srv.Start(t)
	f.srv.Await(t, "the refusal", func() bool { return f.Refused() == "another machine speaks as host h1" })
	asked.Store(0)
	time.Sleep(2 * time.Second)
	if n := asked.Load(); n > 40 {
		t.Errorf("the server was asked %d times in 2s, want it now and then", n)
	}
	f.srv.Await(t, "another attempt", func() bool { return asked.Load() > 0 })
	f.srv.Set(func(h *sessiontest.Hooks) { h.Hello = nil })
	f.srv.Await(t, "a session", func() bool { return f.Refused() == "" && f.Status()[0].Connected })
}

// A clock that is years off is found by the certificates, which aren't valid then.
func TestCertificatesOfAnotherTime(t *testing.T) {
	err := fmt.Errorf("https://s1: %w", &tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Reason: x509.Expired, Detail: "current time 1970-01-01"}})
	if got := certificateProblem(err); !strings.Contains(got, "put the clock right") || strings.Contains(got, "1970") {
		t.Errorf("got %q, want the clock named, in words that last", got)
	}
	if got := certificateProblem(errors.New("connection refused")); got != "" {
		t.Errorf("a server that is away: got %q", got)
	}
}
