package client

import (
	"context"
	"net"
	"sync/atomic"

	"github.com/joulecloud/joule/keepalive"
)

var useProxy atomic.Bool

// UseProxy says whether this process reaches https:// servers through the proxy in HTTPS_PROXY.
// It doesn't by default: a gateway or cashier may have that variable for other services.
func UseProxy(on bool) { useProxy.Store(on) }

func dialServer(ctx context.Context, network, addr string) (net.Conn, error) {
	var direct net.Dialer
	if !useProxy.Load() {
		return direct.DialContext(ctx, network, addr)
	}
	return keepalive.DialProxied(ctx, direct.DialContext, addr)
}
