package gateway

import (
	"io"
	"maps"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// rewrite turns a user's request into one to a task. Its Host stays, since the app may need it.
func rewrite(r *httputil.ProxyRequest) {
	r.Out.URL.Scheme, r.Out.URL.Host = "http", "task"
	r.Out.URL.RawQuery = r.In.URL.RawQuery // as the user wrote it
	exchangeOf(r.In.Context()).client.setHeaders(r.Out.Header)
	replaceKey(r.Out.Header, exchangeOf(r.In.Context()).key)
	dropRoutingHeaders(r.Out.Header)
	dropHTTPUpgrades(r.In.Header, r.Out.Header)
}

// dropHTTPUpgrades removes offers to go on in another version of HTTP, or in TLS. If a task
// accepted one, the user's further requests would bypass the gateway's limits and headers.
func dropHTTPUpgrades(in, out http.Header) {
	out.Del("Http2-Settings")
	if out.Get("Upgrade") == "" {
		return
	}
	offers := slices.DeleteFunc(headerList(in, "Upgrade"), func(offer string) bool {
		name, _, _ := strings.Cut(strings.ToLower(offer), "/")
		return strings.HasPrefix(name, "h2c") || name == "h2" || name == "http" || name == "tls"
	})
	if len(offers) == 0 {
		out.Del("Upgrade")
		out.Del("Connection")
		return
	}
	out.Set("Upgrade", strings.Join(offers, ", "))
}

// headerList returns the comma-separated values in all lines of a header.
func headerList(h http.Header, name string) (values []string) {
	for _, line := range h.Values(name) {
		for v := range strings.SplitSeq(line, ",") {
			v = strings.TrimSpace(v)
			if v != "" {
				values = append(values, v)
			}
		}
	}
	return values
}

// forwardTrailers makes out end with the user's trailers. The server puts them into
// *received when it reaches the end of the body.
func forwardTrailers(out *http.Request, received *http.Header) {
	if len(out.Trailer) == 0 && len(out.TransferEncoding) == 0 {
		return // only a chunked request can have trailers that it didn't announce
	}
	announced := out.Trailer
	out.Trailer = http.Header{} // each try has its own, since the last one may still be writing
	copyTrailers(out.Trailer, announced)
	out.ContentLength, out.TransferEncoding = -1, []string{"chunked"}
	out.Body = &bodyWithTrailers{out.Body, received, out.Trailer}
}

type bodyWithTrailers struct {
	io.ReadCloser
	from *http.Header
	to   http.Header
}

func (b *bodyWithTrailers) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		copyTrailers(b.to, *b.from)
	}
	return n, err
}

// copyTrailers leaves out the fields that would mislead a task which merges trailers and headers.
func copyTrailers(to, from http.Header) {
	maps.Copy(to, from)
	maps.DeleteFunc(to, func(name string, _ []string) bool {
		return !httpguts.ValidTrailerHeader(name) || isForwardingHeader(name)
	})
}
