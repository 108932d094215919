package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"os"
	"strconv"
	"time"

	"connectrpc.com/connect"

	"github.com/joulecloud/joule/settlement/access"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

const (
	// BodyTimeout is the time that the body of a call has to arrive.
	BodyTimeout = 20 * time.Second
	// stallTimeout ends a backup's upload that makes no progress, and an answer that isn't read.
	stallTimeout = time.Minute
	// envelopeBytes is more than a protocol adds to a call's one message.
	envelopeBytes = 64
)

// limited lets a call through to next, with who makes it in the context. A call gets its share of the server
// only once its token is checked and its body has arrived, so one that stalls takes nothing from others.
func (s *Server) limited(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = r.WithContext(r.Context()) // a copy, since the HTTP server looks at the original's body to find the next request
		c, done, err := s.admit(w, r)
		if err != nil {
			s.turnAway(w, r, err)
			return
		}
		defer done()
		if !c.streams {
			w = &impatientWriter{w}
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, c.caller)))
	})
}

// admitted is a caller who may go on.
type admitted struct {
	caller
	streams bool // its call lasts for as long as it likes
}

func (s *Server) admit(w http.ResponseWriter, r *http.Request) (_ admitted, done func(), _ error) {
	c, rule, control := admitted{caller: s.identify(r)}, rules[r.URL.Path], http.NewResponseController(w)
	if r.URL.Path == joulev1connect.HostServiceSessionProcedure { // takes its share in openSession
		c.control, c.streams = control, true
		liftBodyDeadline(control, r)
		return c, func() {}, nil
	}
	refresh := r.Header.Get(headerConsistency) != "stale" || !rule.reads
	if c.id.Role == access.Nobody && !rule.tokenless {
		var err error
		c.caller, err = s.identifyStranger(r.Context(), c.caller, refresh)
		if err != nil {
			return c, nil, err
		}
		refresh = false
	}
	switch r.URL.Path {
	case joulev1connect.GatewayServiceFollowProcedure:
		c.streams = true
		liftBodyDeadline(control, r)
	case joulev1connect.OperatorServiceRestoreSnapshotProcedure:
		r.Body = &impatientBody{r.Body, control}
	default:
		if err := s.receiveBody(control, r); err != nil {
			return c, nil, err
		}
	}
	done, err := s.limiter.start(work{key: c.key, exempt: c.exempt, reads: rule.reads})
	if err == nil && refresh {
		c.caller = s.reidentify(r.Context(), c.caller)
	}
	return c, done, err
}

// identifyStranger refuses a caller whose token is missing or unknown, unless the leader's ledger has it.
func (s *Server) identifyStranger(ctx context.Context, c caller, refresh bool) (caller, error) {
	done, err := s.limiter.start(work{key: c.key, unknown: true})
	if err != nil {
		return c, err
	}
	defer done()
	if refresh {
		c = s.reidentify(ctx, c)
	}
	switch {
	case c.id.Role != access.Nobody:
		return c, nil
	case c.refused != nil:
		return c, c.refused
	}
	return c, unauthenticated("a token is needed")
}

// liftBodyDeadline is for streams in both directions, which only HTTP/2 carries.
func liftBodyDeadline(control *http.ResponseController, r *http.Request) {
	if r.ProtoMajor > 1 {
		_ = control.SetReadDeadline(time.Time{})
	}
}

// receiveBody reads a call's body into memory. Of one that is too large it reads enough for the handler to say so.
func (s *Server) receiveBody(control *http.ResponseController, r *http.Request) error {
	if r.Body == nil || r.Body == http.NoBody {
		return nil
	}
	leave := s.arriving.Enter(r.RemoteAddr, func() { _ = control.SetReadDeadline(time.Now().Add(time.Millisecond)) })
	body, err := io.ReadAll(io.LimitReader(r.Body, int64(s.cfg.Limits.CallBytes)+envelopeBytes))
	leave()
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return overloaded(retryBusy, "the call's body didn't arrive in time")
	case err != nil:
		return invalid("body: %v", err)
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{bytes.NewReader(body), r.Body}
	return nil
}

// turnAway answers a call that isn't admitted.
func (s *Server) turnAway(w http.ResponseWriter, r *http.Request, err error) {
	err = connectError(r.Context(), s.log, err)
	if after := retryAfter(err); after > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(after.Seconds()))))
	}
	if connect.CodeOf(err) == connect.CodeUnauthenticated {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	if err := connect.NewErrorWriter().Write(w, r, err); err != nil {
		s.log.DebugContext(r.Context(), "a refusal could not be written", "error", err)
	}
}

// impatientBody gives each read stallTimeout.
type impatientBody struct {
	io.ReadCloser
	control *http.ResponseController
}

func (b *impatientBody) Read(p []byte) (int, error) {
	_ = b.control.SetReadDeadline(time.Now().Add(stallTimeout))
	defer func() { _ = b.control.SetReadDeadline(time.Time{}) }()
	return b.ReadCloser.Read(p)
}

// impatientWriter gives each write stallTimeout.
type impatientWriter struct{ http.ResponseWriter }

func (w *impatientWriter) Write(p []byte) (int, error) {
	defer w.limit()()
	return w.ResponseWriter.Write(p)
}

// Flush implements http.Flusher.
func (w *impatientWriter) Flush() {
	defer w.limit()()
	_ = http.NewResponseController(w.ResponseWriter).Flush() // the next write reports a client that is gone
}

// Unwrap is for http.ResponseController.
func (w *impatientWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *impatientWriter) limit() (lift func()) {
	control := http.NewResponseController(w.ResponseWriter)
	_ = control.SetWriteDeadline(time.Now().Add(stallTimeout))
	return func() { _ = control.SetWriteDeadline(time.Time{}) }
}
