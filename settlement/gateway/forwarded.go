package gateway

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// TrustedProxies are the networks of the CDNs and load balancers in front of a gateway. The
// gateway believes their X-Forwarded-* headers, and nobody else's.
type TrustedProxies []netip.Prefix

// clientInfo says who made a request, and how.
type clientInfo struct {
	addr    netip.Addr // invalid if the listener has no IP addresses
	host    string
	https   bool
	proxied bool // the request came from a trusted proxy
}

// HTTPS says whether the user made a request over HTTPS, to the gateway or to a trusted proxy.
func (t TrustedProxies) HTTPS(r *http.Request) bool { return t.client(r).https }

func (t TrustedProxies) contain(a netip.Addr) bool {
	return slices.ContainsFunc(t, func(p netip.Prefix) bool { return p.Contains(a) })
}

// client finds the user behind the trusted proxies. Each proxy appends its peer to
// X-Forwarded-For, so the user is the last address that isn't a trusted proxy's. The user may
// have made up everything before that.
func (t TrustedProxies) client(r *http.Request) clientInfo {
	c := clientInfo{addr: parseHop(r.RemoteAddr), host: r.Host, https: r.TLS != nil}
	c.proxied = t.contain(c.addr)
	if !c.proxied {
		return c
	}
	proxies := 0
	for _, hop := range slices.Backward(headerList(r.Header, "X-Forwarded-For")) {
		a := parseHop(hop)
		if !a.IsValid() || !t.contain(c.addr) {
			break
		}
		c.addr = a
		proxies++
	}
	// Most proxies replace the other headers. Where they append, the outermost one's value counts.
	outermost := func(name string) string {
		values := headerList(r.Header, name)
		if len(values) == 0 {
			return ""
		}
		return values[max(len(values)-max(proxies, 1), 0)]
	}
	c.host = cmp.Or(outermost("X-Forwarded-Host"), c.host)
	switch strings.ToLower(outermost("X-Forwarded-Proto")) {
	case "https", "wss":
		c.https = true
	case "http", "ws":
		c.https = false
	}
	return c
}

// parseHop reads an address with or without a port. It returns an invalid one for other text.
func parseHop(s string) netip.Addr {
	withPort, err := netip.ParseAddrPort(s)
	a := withPort.Addr()
	if err != nil {
		a, _ = netip.ParseAddr(strings.Trim(s, "[]"))
	}
	return a.Unmap().WithZone("")
}

// setHeaders tells the task who the user is, and removes what the user claims about that.
func (c clientInfo) setHeaders(h http.Header) {
	for name := range h {
		if isForwardingHeader(name) && (!c.proxied || strings.Contains(name, "_")) {
			delete(h, name)
		}
	}
	if c.addr.IsValid() {
		// The user's address stands alone, so that tasks needn't know the operator's proxies.
		h.Set("X-Forwarded-For", c.addr.String())
	}
	if c.proxied {
		h.Set("X-Real-Ip", c.addr.String())
	}
	scheme := "http"
	if c.https {
		scheme = "https"
	}
	h.Set("X-Forwarded-Proto", scheme)
	h.Set("X-Forwarded-Host", c.host)
}

// isForwardingHeader says whether applications take a header for a proxy's statement about
// the user. The name is in canonical form. CGI and WSGI read _ and - alike, so this does too.
func isForwardingHeader(name string) bool {
	if strings.Contains(name, "_") {
		name = http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-"))
	}
	switch name {
	case "Forwarded", "Forwarded-For", "X-Forwarded", "X-Original-Forwarded-For",
		"X-Real-Ip", "Client-Ip", "X-Client-Ip", "X-Cluster-Client-Ip", "True-Client-Ip",
		"Cf-Connecting-Ip", "Cf-Connecting-Ipv6", "Cf-Pseudo-Ipv4", "Cf-Visitor", "Fastly-Client-Ip", "Fly-Client-Ip",
		"Cloudfront-Viewer-Address", "Cloudfront-Forwarded-Proto", "X-Appengine-User-Ip", "X-Azure-Clientip", "X-Envoy-External-Address",
		"Front-End-Https", "X-Scheme", "X-Url-Scheme", "X-Original-Host", "X-Original-Url", "X-Rewrite-Url":
		return true
	}
	return strings.HasPrefix(name, "X-Forwarded-")
}
