package gateway

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"time"
)

// send picks a connection to a task and sends a request on it. If that fails, sent says
// whether the task may have carried the request out.
//
// A task may close an idle connection while a request is on its way. Over HTTP/1.1 that looks
// the same as a task that read the request and then died. So requests that can't be sent again
// get a new connection, unless reusePolicy finds the risk small.
func (x *exchange) send(ctx context.Context, req *http.Request, in *instance, body *replayBody) (_ *http.Response, sent bool, err error) {
	defer x.panics.catch(&err)
	http2, err := in.needsHTTP2(ctx, req)
	if err != nil {
		return nil, false, err
	}
	first, second := in.fresh, in.fresh
	small := req.ContentLength >= 0 && req.ContentLength <= int64(x.limits.KeepBytes)
	switch {
	case http2:
		first, second = in.http2, in.http2
	case small && x.idempotent(req):
		first = in.pooled
	case small && !x.claim.upgrade && !x.svc.retryNever() && in.reuse.allows(time.Now()):
		first = in.brief
	}
	resp, use, err := x.sendBy(ctx, first, req, body)
	if err == nil {
		if !http2 {
			in.versions.answeredHTTP1.Store(true)
		}
		return resp, true, nil
	}
	sent = use.sent()
	if sent && !http2 && ctx.Err() == nil {
		in.versions.failedHTTP1.Store(true)
	}
	closedWhileIdle := use.reusedWithoutAnswer() && (x.idempotent(req) || !sent)
	if http2 && unprocessed(err) {
		sent, closedWhileIdle = false, true
	}
	if !closedWhileIdle || ctx.Err() != nil || !body.replayable() || body.readError() != nil || errors.Is(err, errPanic) {
		return nil, sent, err
	}
	resp, use, err = x.sendBy(ctx, second, req, body)
	return resp, sent || use.sent() && (!http2 || !unprocessed(err)), err
}

// unprocessed says whether an HTTP/2 task has declared, by GOAWAY or REFUSED_STREAM, that it
// did nothing with a request (RFC 9113, 8.7). net/http tells that only in the error's text.
// Given Request.GetBody it would repeat the request itself, but also after a PROTOCOL_ERROR,
// which promises nothing.
func unprocessed(err error) bool {
	if err == nil {
		return false
	}
	why, ok := strings.CutPrefix(err.Error(), "http2: Transport: cannot retry err")
	return ok && (strings.Contains(why, "graceful shutdown GOAWAY") || strings.Contains(why, "REFUSED_STREAM"))
}

func (x *exchange) sendBy(ctx context.Context, tr *http.Transport, req *http.Request, body *replayBody) (*http.Response, *connUse, error) {
	use := &connUse{}
	out := req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: use.gotConn, GotFirstResponseByte: use.gotAnswer, PutIdleConn: use.putIdle}))
	if body != nil {
		turn := body.newReader()
		out.Body, out.GetBody = turn, nil
		forwardTrailers(out, x.trailers)
		// HTTP/2 doesn't look at the context while it waits for more of a body, and HTTP/1.1
		// waits for the body before it says that it has failed.
		context.AfterFunc(ctx, func() { _ = turn.Close() })
	}
	resp, err := tr.RoundTrip(out)
	return resp, use, err
}

// connUse records what a transport did with a request. The transport calls it from its own
// goroutines, also after the request has ended.
type connUse struct {
	mu       sync.Mutex
	conn     *countedConn
	before   int64 // bytes that earlier requests sent on conn
	sentOnce bool  // on an earlier connection, or on one that doesn't count
	reused   bool
	answered bool
}

func (u *connUse) gotConn(info httptrace.GotConnInfo) {
	sent := u.sent()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.conn, _ = info.Conn.(*countedConn)
	if u.conn != nil {
		u.before = u.conn.sent.Load()
	}
	u.sentOnce, u.reused = sent || u.conn == nil, info.Reused || info.WasIdle
}

func (u *connUse) gotAnswer() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.answered = true
}

func (u *connUse) putIdle(error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.conn != nil {
		u.conn.shrink()
	}
}

func (u *connUse) sent() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.sentOnce || u.conn != nil && u.conn.sent.Load() > u.before
}

func (u *connUse) reusedWithoutAnswer() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.reused && !u.answered
}
