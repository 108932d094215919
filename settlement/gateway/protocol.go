package gateway

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"
)

// The media types of RPC protocols. A codec may follow each, as in application/grpc+proto.
const (
	mediaGRPC          = "application/grpc"
	mediaGRPCWeb       = "application/grpc-web"
	mediaGRPCWebText   = "application/grpc-web-text"
	mediaConnectStream = "application/connect"
)

// baseMediaType returns the Content-Type without codec and parameters.
func baseMediaType(h http.Header) string {
	t := h.Get("Content-Type")
	if i := strings.IndexAny(t, "+;"); i >= 0 {
		t = t[:i]
	}
	return strings.ToLower(strings.TrimSpace(t))
}

// needsHTTP2 says whether a request goes to the task as HTTP/2. gRPC always does. Connect and
// gRPC-Web work over HTTP/1.1, except for two-way streams. Those look like any other request
// without a length, so all such requests get HTTP/2 if the task speaks it.
func (in *instance) needsHTTP2(ctx context.Context, req *http.Request) (bool, error) {
	switch baseMediaType(req.Header) {
	case mediaGRPC:
		return true, nil
	case mediaConnectStream, mediaGRPCWeb, mediaGRPCWebText:
		if req.ProtoMajor == 2 && req.ContentLength < 0 {
			return in.speaksHTTP2(ctx)
		}
	}
	return false, nil
}

// http2Probe is what the gateway has found out about a task's HTTP/2.
type http2Probe struct {
	lock     chan struct{} // has an element while a request uses the fields below
	answered bool
	speaks   bool
	retryAt  time.Time // for a task that hasn't answered
}

const (
	// http2Preface begins a connection: a fixed text and an empty SETTINGS frame (RFC 9113, 3.4).
	http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00" + http2Settings
	// http2Settings is the header of a first SETTINGS frame after its length: type, flags, stream.
	http2Settings = "\x04\x00\x00\x00\x00\x00"

	probeWait  = 2 * time.Second
	probeRetry = 10 * time.Second
)

// speaksHTTP2 sends the task HTTP/2's preface and remembers whether it answered in kind. It
// uses a connection of its own, so that no user's request is at risk.
func (in *instance) speaksHTTP2(ctx context.Context) (bool, error) {
	p := &in.probe
	select {
	case p.lock <- struct{}{}:
		defer func() { <-p.lock }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if p.answered || time.Now().Before(p.retryAt) {
		return p.speaks, nil
	}
	c, err := in.http2.DialContext(ctx, "", "")
	if err != nil {
		return false, err
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(probeWait))
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	var frame [9]byte
	if _, err = io.WriteString(c, http2Preface); err == nil {
		_, err = io.ReadFull(c, frame[:])
	}
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	p.answered, p.retryAt = err == nil, time.Now().Add(probeRetry)
	p.speaks = p.answered && string(frame[3:]) == http2Settings
	return p.speaks, nil
}
