package client

import (
	"net"
	"net/url"
	"strings"
)

// serversMax bounds how many servers a client learns from one other.
const serversMax = 32

// Servers maps the ids of servers to the URLs of their APIs.
type Servers map[string]string

// learnable returns a URL that the server at source has named, or "" if a client must not use
// it: it is malformed, lacks the TLS that source has, or means another machine's loopback.
func learnable(named, source string) string {
	named = strings.TrimRight(named, "/")
	u, err := url.Parse(named)
	if err != nil || u.Hostname() == "" || u.Port() == "0" || named != u.Scheme+"://"+u.Host {
		return ""
	}
	from, err := url.Parse(source)
	if err != nil || u.Scheme != "https" && u.Scheme != from.Scheme || isLocal(u) && !isLocal(from) {
		return ""
	}
	return named
}

func isLocal(u *url.URL) bool {
	ip := net.ParseIP(u.Hostname())
	return u.Hostname() == "localhost" || ip.IsLoopback() || ip.IsUnspecified()
}
