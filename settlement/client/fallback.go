package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// connectWait is how long a server may take to accept a connection while others are left to try.
const connectWait = 2 * time.Second

// Fallback lets a client go to another server of the cluster when it can't connect to its own.
// A request that may have arrived is never sent to a second one.
type Fallback struct {
	Known   Servers          // from an earlier client's Learned; may be nil
	Learned func(Servers)    // is called when an answer names other servers than Known
	Used    func(url string) // is called when another server begins to stand in
}

// WithFallback sets a client's Fallback.
func WithFallback(f Fallback) Option { return func(o *options) { o.fallback = &f } }

type fallbackTransport struct {
	next http.RoundTripper
	addr string

	mu sync.Mutex
	Fallback
	last string // id of the server that answered last; "": the one at addr
}

// RoundTrip implements http.RoundTripper.
func (t *fallbackTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Joule-Servers", "list")
	if ids, urls := t.candidates(); len(ids) > 1 && r.GetBody != nil {
		for _, id := range ids {
			resp, arrived, err := t.try(r, id, urls[id])
			if arrived {
				_ = r.Body.Close()
				t.learn(id, resp)
				return resp, err
			}
		}
	}
	// The client's own server gets all the time that is left, and its error is the one to show.
	resp, err := t.next.RoundTrip(r)
	t.learn("", resp)
	return resp, err
}

// candidates returns the servers in the order to try them. The one at addr has the id "".
func (t *fallbackTransport) candidates() (ids []string, urls Servers) {
	t.mu.Lock()
	defer t.mu.Unlock()
	urls = Servers{"": t.addr}
	for id, at := range t.Known {
		at = learnable(at, t.addr)
		if id != "" && at != "" && at != t.addr {
			urls[id] = at
		}
	}
	ids = slices.Sorted(maps.Keys(urls))
	if i := slices.Index(ids, t.last); i > 0 {
		ids[0], ids[i] = ids[i], ids[0]
	}
	return ids, urls
}

// try sends a copy of r to one server. Unless arrived is true, another may be tried.
func (t *fallbackTransport) try(r *http.Request, id, at string) (resp *http.Response, arrived bool, err error) {
	to, err := url.Parse(at)
	if err != nil {
		return nil, false, err
	}
	ctx, cancel := context.WithCancel(r.Context())
	slow := time.AfterFunc(connectWait, cancel)
	var connected atomic.Bool
	r = r.Clone(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) {
		connected.Store(true)
		slow.Stop()
	}}))
	if r.Body, err = r.GetBody(); err != nil {
		return nil, false, err
	}
	if id != "" {
		r.URL.Scheme, r.URL.Host, r.Host = to.Scheme, to.Host, to.Host
		r.Header.Set("Joule-For-Server", id)
	}
	resp, err = t.next.RoundTrip(r)
	if err != nil {
		// The user should hear of a bad certificate at their own server, and not be led past it.
		badTLS := id == "" && ctx.Err() == nil && !errors.As(err, new(*net.OpError))
		return nil, connected.Load() || badTLS, err
	}
	if resp.StatusCode == http.StatusMisdirectedRequest {
		return nil, false, resp.Body.Close()
	}
	return resp, true, nil
}

// learn takes note of the answer of server id; nil: there was none.
func (t *fallbackTransport) learn(id string, resp *http.Response) {
	if resp == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if id != "" && id != t.last {
		t.Used(t.Known[id])
	}
	t.last = id
	named, servers := resp.Header.Values("Joule-Servers"), Servers{}
	for _, s := range strings.FieldsFunc(strings.Join(named, ","), func(r rune) bool { return r == ',' }) { // a proxy may join them
		id, at, _ := strings.Cut(strings.TrimSpace(s), " ")
		at = learnable(cmp.Or(at, t.Known[id]), t.addr)
		if at != "" && at != t.addr && len(servers) < serversMax {
			servers[id] = at
		}
	}
	if len(named) > 0 && !maps.Equal(servers, t.Known) {
		t.Known = servers
		t.Learned(servers)
	}
}
