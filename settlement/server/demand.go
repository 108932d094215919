package server

import (
	"maps"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Demand is what users ask of a pool's service, as the gateways say.
type Demand struct {
	Requests   float64                   // in flight and waiting now
	Mean       float64                   // the same, on average since the gateways' last word but one
	WebSockets float64                   // open now
	Leases     map[ledger.LeaseID]uint32 // in flight with each
}

// gatherMin is the shortest time that an average is taken of: a gateway may say something
// again at once.
const gatherMin = 200 * time.Millisecond

// saidLong is how old a gateway's last word may be. One that has more to say says so every
// 2 seconds.
const saidLong = 3 * time.Second

// average is how much a gateway had to do for a service.
type average struct {
	at   time.Time // when busy was said
	busy uint64    // ms, for all requests together
	mean float64
}

// next takes what a gateway says at a moment.
func (a average) next(now time.Time, l *joulev1.ServiceLoad) average {
	since := now.Sub(a.at)
	switch {
	case a.at.IsZero(), l.BusyMs < a.busy, l.BusyMs == 0, since > saidLong:
		return average{now, l.BusyMs, float64(l.InFlight + l.Waiting)}
	case since < gatherMin:
		return a
	}
	return average{now, l.BusyMs, float64(l.BusyMs-a.busy) / float64(since.Milliseconds())}
}

// Demand returns what is asked of a pool's service; false: a gateway that would say is away.
func (s *Server) Demand(pool ledger.PoolID) (Demand, bool) {
	gs, now := &s.gateways, time.Now()
	gs.mu.Lock()
	defer gs.mu.Unlock()
	d := Demand{Leases: map[ledger.LeaseID]uint32{}}
	follows := false
	for _, g := range gs.known {
		if !g.gone.IsZero() {
			if now.Sub(g.gone) < missedFor {
				return d, false
			}
			continue
		}
		follows = true
		l := g.loads[uint32(pool)]
		if l == nil {
			continue
		}
		d.Requests += float64(l.InFlight + l.Waiting)
		d.WebSockets += float64(l.Websockets)
		if a := g.means[l.Pool]; now.Sub(a.at) < saidLong {
			d.Mean += a.mean
		}
		for _, at := range l.Slots {
			d.Leases[ledger.LeaseID(at.LeaseId)] += at.InFlight
		}
	}
	return d, follows
}

// Demands says that a gateway has said something; DemandedPools returns what about. They are
// for one reader.
func (s *Server) Demands() <-chan struct{} { return s.gateways.news }

// DemandedPools returns the pools that gateways spoke of since the last call.
func (s *Server) DemandedPools() []ledger.PoolID {
	s.gateways.mu.Lock()
	defer s.gateways.mu.Unlock()
	out := slices.Collect(maps.Keys(s.gateways.about))
	clear(s.gateways.about)
	return out
}
