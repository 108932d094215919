package server

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// headerServers in a request asks for the cluster's servers. A successful answer then has
	// one for each, as "ID URL", or "ID" where the URL isn't known.
	headerServers = "Joule-Servers"
	// headerForServer in a request is the id of the server that it is for. Any other refuses
	// it, since an address that a client remembers may be another cluster's by now.
	headerForServer = "Joule-For-Server"
)

// sentMembership is the list of servers that a host or a gateway was sent last.
type sentMembership struct {
	last atomic.Pointer[joulev1.Membership]
}

// recentMembership lets all heartbeats of a moment share one list of servers.
type recentMembership struct {
	mu   sync.Mutex
	list *joulev1.Membership
	at   time.Time
}

func (r *recentMembership) get(read func() *joulev1.Membership) *joulev1.Membership {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) > 10*time.Millisecond {
		r.list, r.at = read(), time.Now()
	}
	return r.list
}

// ifChanged returns now if it is still to be sent, and nil otherwise.
func (s *sentMembership) ifChanged(now *joulev1.Membership) *joulev1.Membership {
	same := func(a, b *joulev1.ServerAddress) bool { return a.Id == b.Id && a.Url == b.Url }
	if slices.EqualFunc(s.last.Swap(now).GetServers(), now.GetServers(), same) {
		return nil
	}
	return now
}

// listServers answers a request's headerServers.
func (s *Server) listServers(request, answer http.Header) {
	if request.Get(headerServers) == "" {
		return
	}
	for _, m := range s.cfg.Membership().GetServers() {
		answer.Add(headerServers, strings.TrimSpace(m.Id+" "+m.Url))
	}
}

// onlyIfMeant refuses requests that are for another server.
func (s *Server) onlyIfMeant(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if id := r.Header.Get(headerForServer); id != "" && id != s.cfg.ID {
			http.Error(w, fmt.Sprintf("header %s: this is not server %.64q", headerForServer, id), http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}
