package server

import "time"

// After a server's start, thousands of hosts take a while to connect. Until they have, a host's
// silence says nothing about it (rule T3).
const (
	returningLeast = 100              // hosts; fewer are back before any slot may move
	returningGap   = 10 * time.Second // without a new host, after which all count as back: a host's longest try and pause
	returningMax   = 3 * time.Minute
)

// arrivals follows the first sessions of hosts since the server's start.
type arrivals struct {
	count       int
	first, last time.Time
}

func (a *arrivals) note(now time.Time) {
	if a.count == 0 {
		a.first = now
	} else if now.Sub(a.last) > returningGap || now.Sub(a.first) > returningMax {
		return
	}
	a.count, a.last = a.count+1, now
}

func (a *arrivals) ongoing(now time.Time) bool {
	return a.count >= returningLeast && now.Sub(a.last) <= returningGap
}

// HostsReturning reports whether many hosts are still connecting after this server's start.
func (s *Server) HostsReturning() bool { return s.hosts.sessions.returning() }

func (ss *sessions) returning() bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return ss.arrivals.ongoing(time.Now())
}
