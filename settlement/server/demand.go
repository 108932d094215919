package server

import (
	"maps"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Demand is a pool's load, summed over the gateways' reports.
type Demand struct {
	Requests   float64                   // in flight and waiting now
	Mean       float64                   // the same, averaged between the last two reports
	WebSockets float64                   // open now
	Leases     map[ledger.LeaseID]uint32 // requests in flight, by member
}

// averageMin is the shortest interval that is averaged. After a surge, reports may follow
// each other at once.
const averageMin = 200 * time.Millisecond

// reportTTL is how long a gateway's report counts. A busy service is reported every 2
// seconds.
const reportTTL = 3 * time.Second

// average is the mean number of a service's requests on one gateway.
type average struct {
	at   time.Time // when busy was reported
	busy uint64    // ms, for all requests together
	mean float64
}

// next returns the average after one more report.
func (a average) next(now time.Time, l *joulev1.ServiceLoad) average {
	since := now.Sub(a.at)
	switch {
	case a.at.IsZero(), l.BusyMs < a.busy, l.BusyMs == 0, since > reportTTL:
		return average{now, l.BusyMs, float64(l.InFlight + l.Waiting)}
	case since < averageMin:
		return a
	}
	return average{now, l.BusyMs, float64(l.BusyMs-a.busy) / float64(since.Milliseconds())}
}

// Demand returns a pool's load. It returns false if no gateway is connected, or one was
// lost lately.
func (s *Server) Demand(pool ledger.PoolID) (Demand, bool) {
	return s.followers.gateways.demand(pool, time.Now())
}

func (gs *gateways) demand(pool ledger.PoolID, now time.Time) (Demand, bool) {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	d := Demand{Leases: map[ledger.LeaseID]uint32{}}
	follows := false
	for _, g := range gs.known {
		if !g.disconnected.IsZero() {
			if now.Sub(g.disconnected) < gatewayGrace {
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
		if a := g.means[l.Pool]; now.Sub(a.at) < reportTTL {
			d.Mean += a.mean
		}
		for _, at := range l.Slots {
			d.Leases[ledger.LeaseID(at.LeaseId)] += at.InFlight
		}
	}
	return d, follows
}

// Demands receives a value when gateways have reported loads. It is for one reader.
func (s *Server) Demands() <-chan struct{} { return s.followers.gateways.news }

// DemandedPools returns the pools with new reports since the last call.
func (s *Server) DemandedPools() []ledger.PoolID { return s.followers.gateways.takeChangedPools() }

func (gs *gateways) takeChangedPools() []ledger.PoolID {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	out := slices.Collect(maps.Keys(gs.changedPools))
	clear(gs.changedPools)
	return out
}
