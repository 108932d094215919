package gateway

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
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

// taskVersions is what the gateway knows of the versions of HTTP that a task speaks.
type taskVersions struct {
	http1, http2 *versionProbe

	answeredHTTP1 atomic.Bool
	failedHTTP1   atomic.Bool
	onlyHTTP2     atomic.Bool
}

// needsHTTP2 says whether a request goes to the task as HTTP/2.
func (in *instance) needsHTTP2(ctx context.Context, req *http.Request) (bool, error) {
	v := &in.versions
	t := baseMediaType(req.Header)
	streams := t == mediaConnectStream || t == mediaGRPCWeb || t == mediaGRPCWebText
	switch {
	case req.Header.Get("Upgrade") != "":
		return false, nil
	case t == mediaGRPC || v.onlyHTTP2.Load():
		return true, nil
	case streams && req.ProtoMajor == 2 && req.ContentLength < 0:
		// This may be a two-way stream, which servers refuse over HTTP/1.1.
		return in.speaks(ctx, v.http2)
	case v.answeredHTTP1.Load():
		return false, nil
	case streams || req.Header.Get("Connect-Protocol-Version") != "" || v.failedHTTP1.Load():
		// Some RPC servers speak nothing but HTTP/2.
		if http1, err := in.speaks(ctx, v.http1); http1 || err != nil {
			return false, err
		}
		http2, err := in.speaks(ctx, v.http2)
		if http2 {
			v.onlyHTTP2.Store(true)
		}
		return http2, err
	}
	return false, nil
}
