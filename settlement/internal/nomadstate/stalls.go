package nomadstate

import (
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
)

// Unresponsive returns the ready hosts whose Nomad client has for some time neither taken an allocation
// up, nor stopped one that it was told to.
func (m *Mirror) Unresponsive(longerThan time.Duration) []string {
	hosts, _ := m.hostsWith(func(a *Allocation) bool {
		return (!a.Received || a.Stopping()) && time.Since(a.ModifyTime) > longerThan
	})
	return hosts
}

// hostsWith returns the ready hosts on which an allocation that holds room matches, and when the oldest such was placed.
func (m *Mirror) hostsWith(matches func(*Allocation) bool) (hosts []string, oldest time.Time) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	found := map[string]bool{}
	for _, allocs := range m.store.holdingRoom {
		for _, a := range allocs {
			if !matches(a) {
				continue
			}
			i, isHost := m.store.findHost(a.NodeID)
			if !isHost || m.store.hosts[i].Down {
				continue
			}
			found[m.store.hosts[i].Host] = true
			if oldest.IsZero() || a.CreateTime.Before(oldest) {
				oldest = a.CreateTime
			}
		}
	}
	return slices.Sorted(maps.Keys(found)), oldest
}

// Stall says why customers' tasks don't start. The zero value means that nothing shows such a fault.
type Stall struct {
	Ignoring []string // hosts that don't take their new tasks up
	Failure  string   // why the latest starts have failed, if they all have and are of several customers
	Refusal  string   // why hosts take no work, if none does while jobs wait
	Total    bool     // no task has started since

	Broken map[string]string // why hosts have just failed a start by their own fault, by host
}

const (
	// receiveWithin is how long a host may take to acknowledge a new allocation.
	receiveWithin = 30 * time.Second
	// failuresWithin is for how long failed starts count.
	failuresWithin = 10 * time.Minute
	// failuresMin is how many starts in a row must fail. One job is tried on three hosts.
	failuresMin = 4
)

// Stall looks for the faults that keep tasks from starting, and that no single customer can cause.
func (m *Mirror) Stall() Stall {
	var s Stall
	var since time.Time
	s.Ignoring, since = m.hostsWith(func(a *Allocation) bool {
		return !a.Received && !a.Stopping() && time.Since(a.CreateTime) > receiveWithin
	})
	waiting := len(m.Blocked()) > 0
	s.Broken = m.brokenHosts()

	m.mu.RLock()
	defer m.mu.RUnlock()
	s.Failure = m.store.commonFailure()
	if waiting {
		s.Refusal = m.store.commonRefusal()
	}
	s.Total = s.Failure != "" || s.Refusal != "" || len(s.Ignoring) > 0 && m.store.lastStarted.Before(since)
	return s
}

func (m *Mirror) brokenHosts() map[string]string {
	broken := map[string]string{}
	spoiled := m.Spoiled(api.AllNamespacesNamespace)
	slices.SortFunc(spoiled, func(a, b *Allocation) int { return a.ModifyTime.Compare(b.ModifyTime) })
	for _, a := range spoiled {
		if host, _ := m.HostOf(a.NodeID); host != "" && a.StartFailure.Code.Fault() == startcode.Host {
			broken[host] = a.StartFailure.Why
		}
	}
	return broken
}

func (s *store) commonFailure() string {
	var latest *StartFailure
	customers, failures := map[string]bool{}, 0
	for _, a := range s.failedStarts {
		f := a.StartFailure
		if f.Code == startcode.Unsuited || !f.Code.Fault().MayBeHosts() || a.CreateTime.Before(s.lastStarted) || time.Since(f.At) > failuresWithin {
			continue
		}
		customers[a.Namespace] = true
		failures++
		if latest == nil || f.At.After(latest.At) {
			latest = f
		}
	}
	if len(customers) < 2 || failures < failuresMin {
		return ""
	}
	return latest.Why
}

func (s *store) commonRefusal() (why string) {
	for _, host := range s.hosts {
		switch {
		case host.Pause != nil:
		case host.Fault == "":
			return ""
		default:
			why = host.Host + ": " + host.Fault
		}
	}
	return why
}
