// Package pending bounds the clients that have connected but not yet said who they are or what they want.
package pending

import (
	"container/list"
	"net"
	"net/http"
	"sync"
	"time"
)

// Room holds a limited number of such clients. When it is full, a newcomer drops an older client instead of
// being refused. So clients that stall can't keep out one that is quick.
type Room struct {
	size int

	mu     sync.Mutex
	all    list.List             // of *client, oldest first
	byHost map[string]*list.List // the same, for each address
}

type client struct {
	host          string
	drop          func()
	inAll, inHost *list.Element // nil: it has left
}

// NewRoom returns a room for size clients.
func NewRoom(size int) *Room { return &Room{size: max(size, 1), byHost: map[string]*list.List{}} }

// Enter admits a client from an address, which may have a port. drop must end the client's wait without
// blocking. It is never called after leave has returned.
func (r *Room) Enter(addr string, drop func()) (leave func()) {
	c := &client{host: addr, drop: drop}
	if host, _, err := net.SplitHostPort(addr); err == nil {
		c.host = host
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all.Len() >= r.size {
		dropped := r.victim(c.host)
		r.remove(dropped)
		dropped.drop()
	}
	if r.byHost[c.host] == nil {
		r.byHost[c.host] = list.New()
	}
	c.inAll, c.inHost = r.all.PushBack(c), r.byHost[c.host].PushBack(c)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.remove(c)
	}
}

// victim returns the oldest client: of the newcomer's own address, if that has its share of the room already.
func (r *Room) victim(host string) *client {
	if own := r.byHost[host]; own != nil && own.Len() >= r.size/len(r.byHost) {
		return own.Front().Value.(*client)
	}
	return r.all.Front().Value.(*client)
}

func (r *Room) remove(c *client) {
	if c.inAll == nil {
		return
	}
	r.all.Remove(c.inAll)
	own := r.byHost[c.host]
	own.Remove(c.inHost)
	if own.Len() == 0 {
		delete(r.byHost, c.host)
	}
	c.inAll, c.inHost = nil, nil
}

// BodyDeadline gives each request's body a time to arrive, which next may change. Even a handler that never
// reads needs that, since over HTTP/1 the server reads the rest of a body before it answers.
func BodyDeadline(next http.Handler, within time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(within)) // a call within the process has none
		}
		next.ServeHTTP(w, r)
	})
}
