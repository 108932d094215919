package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
)

// exchange is the state of one user's request across its tries.
type exchange struct {
	arrived time.Time

	svc      *service
	limits   *Limits
	prefer   uint64 // the lease that answered this browser before; 0: any
	key      string // the name of its API key; "": none
	upload   *upload
	download *download
	client   clientInfo
	panics   *panics
	trailers *http.Header // of the user's request; complete once its body has ended

	routing routing // empty without an API key

	claim  claim
	tried  []uint64 // the leases of tasks that were sent something and gave no answer
	waited time.Duration
	tries  int       // tasks that were sent something
	by     *instance // the task that answered
	answer io.Closer // closing it releases that task

	attestation *attestation // nil: the client gets none
}

type exchangeKey struct{}

func exchangeOf(ctx context.Context) *exchange { return ctx.Value(exchangeKey{}).(*exchange) }

// transport is an http.RoundTripper that picks a task for each request, and retries.
type transport struct{}

// failure is an error that the gateway answers itself.
type failure struct {
	status int
	reason string // the value of Joule-Error
	err    error
}

func (f *failure) Error() string { return f.err.Error() }
func (f *failure) Unwrap() error { return f.err }

// RoundTrip sends a request to a task of its service, and to another one where that fails
// and a repeat is safe.
func (transport) RoundTrip(req *http.Request) (*http.Response, error) {
	x := exchangeOf(req.Context())
	x.claim = claim{prefer: x.prefer, routing: x.routing, upgrade: req.Header.Get("Upgrade") != ""}
	var body *replayBody
	if req.Body != nil && req.Body != http.NoBody {
		body = newReplayBody(req.Body, x.svc.customer, x.limits.KeepBytes)
		body.panics = x.panics
	}
	for {
		began := time.Now()
		in, err := x.svc.acquire(req.Context(), x.claim, x.waited)
		x.waited += time.Since(began)
		if err != nil {
			body.drop()
			return nil, noTask(err)
		}
		resp, sent, err := x.try(req, in, body)
		if err == nil {
			x.answer = resp.Body
			return resp, nil
		}
		if errors.Is(err, errTimeLimit) {
			x.svc.release(in, x.claim, true)
			body.drop()
			x.tries++
			x.download.Header().Set("Joule-Instance", fmt.Sprint("L", in.lease))
			return nil, &failure{http.StatusGatewayTimeout, "time-limit", err}
		}
		bodyErr := body.readError()
		// If the client or the gateway is at fault, another task would fare no better.
		blameless := req.Context().Err() != nil || bodyErr != nil || errors.Is(err, errPanic)
		x.svc.release(in, x.claim, blameless)
		if sent {
			x.tries++
		}
		if blameless {
			body.drop()
			return nil, cmp.Or(bodyErr, err)
		}
		why := x.whyNoRetry(req, body, sent)
		if why == "" && sent {
			x.tried, began = append(x.tried, in.lease), time.Now()
			why = x.svc.awaitRepeat(req.Context(), x.tried, !errors.Is(err, errLate) && !errors.Is(err, errMoved), x.waited)
			x.waited += time.Since(began)
		}
		if why != "" {
			body.drop()
			return nil, &failure{http.StatusBadGateway, "not-repeated", fmt.Errorf("the task that had the request is gone (%w), and %s", err, why)}
		}
		x.svc.counts.repeats.Add(1)
	}
}

func noTask(err error) error {
	switch {
	case errors.Is(err, errGone):
		return &failure{http.StatusNotFound, "unknown-service", err}
	case errors.Is(err, errFull):
		return &failure{http.StatusServiceUnavailable, "queue-full", err}
	case errors.Is(err, errWait):
		return &failure{http.StatusServiceUnavailable, "no-task", err}
	}
	return err
}

// whyNoRetry returns the reason why a failed request may not be retried, or "" if it may.
func (x *exchange) whyNoRetry(req *http.Request, body *replayBody, sent bool) string {
	switch {
	case !body.replayable():
		return fmt.Sprintf("its body is longer than the %d bytes that are kept for a repeat", x.limits.KeepBytes)
	case !sent:
		return ""
	case x.svc.retryNever():
		return `it may have been carried out, and the job says retry = "never"`
	case !x.idempotent(req):
		return `it may have been carried out: such a request is repeated if it has an Idempotency-Key, or if the job says retry = "all"`
	case x.tries >= triesMax:
		return fmt.Sprintf("so are %d others that had it", triesMax-1)
	}
	return ""
}

// idempotent says whether a request may be carried out twice.
func (x *exchange) idempotent(req *http.Request) bool {
	if x.svc.retryNever() {
		return false
	}
	switch req.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	}
	x.svc.mu.Lock()
	defer x.svc.mu.Unlock()
	return req.Header.Get("Idempotency-Key") != "" || x.svc.spec.RetryAll
}

func (s *service) retryNever() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spec.RetryNever
}

// try sends a request to one task. After an error, sent reports whether the task may have
// received it.
func (x *exchange) try(req *http.Request, in *instance, body *replayBody) (_ *http.Response, sent bool, _ error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	stopOnMove := context.AfterFunc(in.slotCtx, func() { cancel(errMoved) })
	stopOnSuspect := func() bool { return true }
	if x.idempotent(req) && body.replayable() && x.tries < triesMax-1 {
		stopOnSuspect = context.AfterFunc(x.svc.suspicion(in), func() { cancel(errLate) })
	}
	stopTimer := func() bool { return true }
	if x.routing.timeLimit > 0 {
		stopTimer = time.AfterFunc(x.routing.timeLimit, func() { cancel(errTimeLimit) }).Stop
	}
	stop := func() {
		stopOnMove()
		stopOnSuspect()
		stopTimer()
	}
	resp, sent, err := x.send(ctx, req, in, body)
	if err != nil {
		stop()
		if why := context.Cause(ctx); errors.Is(why, errMoved) || errors.Is(why, errLate) || errors.Is(why, errTimeLimit) {
			err = why
		}
		cancel(nil)
		return nil, sent, err
	}
	stopOnSuspect() // suspicion doesn't cancel a response that has begun
	x.tries++
	x.by = in
	body.commit()
	release := func() { x.svc.release(in, x.claim, true) }
	if x.claim.upgrade && resp.StatusCode == http.StatusSwitchingProtocols {
		release = x.svc.openSocket(in)
	}
	end := sync.OnceFunc(func() {
		stop()
		cancel(nil)
		release()
		body.drop()
	})
	if rw, ok := resp.Body.(io.ReadWriteCloser); ok && resp.StatusCode == http.StatusSwitchingProtocols {
		// Cancelling the request's context doesn't close an upgraded connection.
		unlink := context.AfterFunc(in.slotCtx, func() { _ = rw.Close() })
		resp.Body = &upgraded{rw, func() { unlink(); end() }}
		return resp, true, nil
	}
	resp.Body = &responseBody{resp.Body, end}
	return resp, true, nil
}

// responseBody releases its task when it is closed.
type responseBody struct {
	io.ReadCloser
	end func()
}

func (a *responseBody) Close() error {
	defer a.end()
	return a.ReadCloser.Close()
}

// upgraded is a connection that speaks another protocol now, such as WebSocket.
type upgraded struct {
	io.ReadWriteCloser
	end func()
}

func (u *upgraded) Close() error {
	defer u.end()
	return u.ReadWriteCloser.Close()
}
