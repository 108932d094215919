package client

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// identifyWait is how long a new roster waits for its configured servers to say their ids.
// Until then it can't tell a new server from a configured one under another URL.
const identifyWait = 2 * time.Second

// Roster decides which servers a host or a gateway connects to beside the configured ones:
// the members that any connected server names. It is safe for concurrent use.
type Roster struct {
	changed chan struct{}

	mu         sync.Mutex
	configured map[string]*configuredServer // by URL
	lists      map[string]Servers           // what each connected server names, by its URL
	learned    Servers
}

// configuredServer is what answers at a configured URL, which may be an alias or a proxy.
type configuredServer struct {
	tried, connected bool
	id               string
	advertised       string // its URL in the lists while it was last connected
}

// NewRoster returns a roster. remembered is what an earlier one had learned, or nil.
func NewRoster(configured []string, remembered Servers) *Roster {
	r := &Roster{changed: make(chan struct{}, 1), configured: map[string]*configuredServer{}, lists: map[string]Servers{}, learned: remembered}
	for _, u := range configured {
		r.configured[strings.TrimRight(u, "/")] = &configuredServer{}
	}
	return r
}

// Heard notes that the server at url is connected, and what it says. A membership without
// servers only says its id.
func (r *Roster) Heard(url string, m *joulev1.Membership) {
	defer r.wake()
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.configured[strings.TrimRight(url, "/")]; c != nil {
		c.tried, c.connected, c.id = true, true, m.GetSenderId()
	}
	if named := m.GetServers(); len(named) > 0 {
		r.lists[url] = Servers{}
		for _, s := range named[:min(len(named), serversMax)] {
			r.lists[url][s.Id] = learnable(s.Url, url)
		}
	}
}

// Lost notes that a connection to url has ended or failed.
func (r *Roster) Lost(url string) {
	defer r.wake()
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.configured[strings.TrimRight(url, "/")]; c != nil {
		c.tried, c.connected = true, false
	}
	delete(r.lists, url)
}

func (r *Roster) wake() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// Run calls keep in a goroutine for each learned server, with a context that ends when the
// server leaves the cluster. It calls learned after each change. It returns once ctx has
// ended and every keep has returned.
func (r *Roster) Run(ctx context.Context, keep func(ctx context.Context, url string), learned func(Servers)) {
	running := map[string]func(){} // stops it, by URL
	runOnly := func(urls []string) {
		for url, stop := range running {
			if !slices.Contains(urls, url) {
				stop()
				delete(running, url)
				r.Lost(url)
			}
		}
		for _, url := range urls {
			if running[url] == nil {
				ctx, cancel := context.WithCancel(ctx)
				var wg sync.WaitGroup
				wg.Go(func() { keep(ctx, url) })
				running[url] = func() { cancel(); wg.Wait() }
			}
		}
	}
	defer runOnly(nil)
	for waiting := time.After(identifyWait); ; {
		servers, changed := r.update(waiting != nil)
		runOnly(slices.Collect(maps.Values(servers)))
		if changed {
			learned(servers)
		}
		select {
		case <-r.changed:
		case <-waiting:
			waiting = nil
		case <-ctx.Done():
			return
		}
	}
}

// update computes the learned servers. They stay as they are while no server is heard.
func (r *Roster) update(awaitConfigured bool) (_ Servers, changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := r.members()
	for url, c := range r.configured {
		if awaitConfigured && !c.tried {
			return r.learned, false
		}
		if c.connected {
			c.advertised = cmp.Or(next[c.id], c.advertised)
		}
		// A server takes one connection of each client, so it isn't dialled under a second
		// URL, unless it has moved there.
		maps.DeleteFunc(next, func(id, at string) bool { return at == url || id == c.id && at == c.advertised })
	}
	changed, r.learned = !maps.Equal(next, r.learned), next
	return next, changed
}

// members are the servers on any list whose URLs are known. The caller holds mu.
func (r *Roster) members() Servers {
	if len(r.lists) == 0 {
		return maps.Clone(r.learned)
	}
	all := Servers{}
	for _, source := range slices.Sorted(maps.Keys(r.lists)) {
		for id, url := range r.lists[source] {
			url = cmp.Or(url, all[id], r.learned[id])
			if url != "" {
				all[id] = url
			}
		}
	}
	return all
}
