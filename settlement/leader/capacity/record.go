package capacity

import (
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// record is how often hosts have failed since this server began to lead, by class. Until
// that says much, what is usual for the class counts.
type record struct {
	at     time.Time
	lost   map[ledger.HostID]bool
	watch  map[ledger.Class]time.Duration // of all hosts together
	losses map[ledger.Class]int
}

const (
	// silentFor is after which silence a host has failed.
	silentFor = 5 * time.Second
	// usualLosses is how many failures the usual rate weighs as much as.
	usualLosses = 3
	// manyAt is which part of the hosts fails by the observers' fault if at once.
	manyAt = 5
)

// usual is how long a host of a class runs between two failures.
func usual(c ledger.Class) time.Duration {
	if c == ledger.ClassDatacenter {
		return 84 * 24 * time.Hour
	}
	return 24 * time.Hour
}

func newRecord() record {
	return record{lost: map[ledger.HostID]bool{}, watch: map[ledger.Class]time.Duration{}, losses: map[ledger.Class]int{}}
}

// look takes in who is heard now.
func (r *record) look(l *ledger.Ledger, heard []witness.Heard, now time.Time) {
	last := map[ledger.HostID]time.Time{}
	for i := range heard {
		if h := &heard[i]; h.At.After(last[h.Host]) {
			last[h.Host] = h.At
		}
	}
	since := min(now.Sub(r.at), 2*every)
	if r.at.IsZero() {
		since = 0
	}
	r.at = now
	var fell []ledger.Class
	for id, at := range last {
		host, _ := l.HostByID(id)
		silent := now.Sub(at) > silentFor
		if !silent {
			r.watch[host.Class] += since
			delete(r.lost, id)
		} else if !r.lost[id] {
			r.lost[id] = true
			fell = append(fell, host.Class)
		}
	}
	if len(fell) > 1 && len(fell)*manyAt > len(last) {
		return // the network's fault, or the servers'
	}
	for _, c := range fell {
		r.losses[c]++
	}
}

// risk is that of a pool with those members.
func (r *record) risk(members []member, refill time.Duration) Risk {
	perHour, n := 0.0, 0
	for _, m := range members {
		if m.holds {
			watched := usualLosses*usual(m.class) + r.watch[m.class]
			perHour += float64(usualLosses+r.losses[m.class]) / watched.Hours()
			n++
		}
	}
	if n == 0 {
		return Risk{}
	}
	return Risk{Every: time.Duration(float64(n) / perHour * float64(time.Hour)), Refill: refill}
}
