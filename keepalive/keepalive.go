// Package keepalive ends connections that a router or a firewall has forgotten, so that
// their owners dial anew. Without it the kernel retransmits for some 15 minutes.
package keepalive

import (
	"net"
	"net/http"
	"time"
)

const (
	// Limit is how long a dead connection lasts. It leaves time to dial anew within the
	// 10 seconds after which a silent host loses its work.
	Limit = 6 * time.Second
	// Idle is how long a connection may be silent before it is probed.
	Idle = Limit / 3
)

// HTTP2 returns settings that make a transport ping a silent connection, and close it after
// limit without an answer. HTTP/2 needs this, since a connection is reused even after a
// request on it has timed out.
func HTTP2(limit time.Duration) *http.HTTP2Config {
	return &http.HTTP2Config{SendPingTimeout: limit / 3, PingTimeout: limit - limit/3}
}

// Dialer returns a dialer for protocols without pings. The kernel closes its connections,
// idle ones too, once the peer has acknowledged nothing for Limit.
func Dialer() *net.Dialer {
	return &net.Dialer{Timeout: 30 * time.Second, Control: limitRetransmits,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: Idle, Interval: time.Second, Count: int((Limit - Idle) / time.Second)}}
}
