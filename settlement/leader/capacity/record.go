package capacity

import (
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// failureStats counts hosts' failures by class since this server's election. With few
// observations, the class's prior dominates.
type failureStats struct {
	at     time.Time
	lost   map[ledger.HostID]bool
	uptime map[ledger.Class]time.Duration // summed over all hosts
	losses map[ledger.Class]int
}

const (
	// failedAfter is the silence that counts as a host's failure.
	failedAfter = 5 * time.Second
	// priorWeight is the weight of the prior, in observed failures.
	priorWeight = 3
	// If more than 1/massDivisor of the hosts fail at once, the network is blamed.
	massDivisor = 5
)

// priorMTBF is the assumed mean time between failures of a host of the class.
func priorMTBF(c ledger.Class) time.Duration {
	if c == ledger.ClassDatacenter {
		return 84 * 24 * time.Hour
	}
	return 24 * time.Hour
}

func newFailureStats() failureStats {
	return failureStats{lost: map[ledger.HostID]bool{}, uptime: map[ledger.Class]time.Duration{}, losses: map[ledger.Class]int{}}
}

// observe adds the uptime of the hosts that are heard, and counts those that have just
// failed.
func (r *failureStats) observe(l *ledger.Ledger, heard []witness.Heard, now time.Time) {
	last := map[ledger.HostID]time.Time{}
	for i := range heard {
		if h := &heard[i]; h.At.After(last[h.Host]) {
			last[h.Host] = h.At
		}
	}
	since := min(now.Sub(r.at), 2*interval)
	if r.at.IsZero() {
		since = 0
	}
	r.at = now
	var fell []ledger.Class
	for id, at := range last {
		host, _ := l.HostByID(id)
		silent := now.Sub(at) > failedAfter
		if !silent {
			r.uptime[host.Class] += since
			delete(r.lost, id)
		} else if !r.lost[id] {
			r.lost[id] = true
			fell = append(fell, host.Class)
		}
	}
	if len(fell) > 1 && len(fell)*massDivisor > len(last) {
		return // the network's fault, or the servers'
	}
	for _, c := range fell {
		r.losses[c]++
	}
}

// risk returns the mean failure rate of the hosts that hold a pool's slots.
func (r *failureStats) risk(members []member, refill time.Duration) Risk {
	perHour, n := 0.0, 0
	for _, m := range members {
		if m.holds {
			watched := priorWeight*priorMTBF(m.class) + r.uptime[m.class]
			perHour += float64(priorWeight+r.losses[m.class]) / watched.Hours()
			n++
		}
	}
	if n == 0 {
		return Risk{}
	}
	return Risk{Every: time.Duration(float64(n) / perHour * float64(time.Hour)), Refill: refill}
}
