package netwatch

import (
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/statefile"
)

// groupFile, in the directory of each of a group's tasks, has its groupState.
const groupFile = "network.json"

// groupState is the saved state of a group, which the next hostd couldn't reconstruct.
type groupState struct {
	Rules   map[netip.Addr][]rule `json:"rules"`   // by each address of the group; nil: none found
	Servers []netip.Addr          `json:"servers"` // of DNS, that the host has had while the group ran
}

// A group is a network namespace of Nomad's. It is kept while its tasks restart, until Nomad
// removes the namespace. Watcher.mu guards it.
type group struct {
	groupState
	path      string
	tasks     map[string]*task
	unsaved   bool
	forwarder *forwarder // nil: it hasn't needed one
	unprobed  bool       // a failed probe wouldn't be the host's fault: see Task

	restoreErr error // of this round
	probed     time.Time
	worked     bool   // a probe has been answered
	cutRounds  int    // in a row
	cutBy      string // what is wrong, while cutRounds > 0
}

func (g *group) addrsOf(f family) (addrs []netip.Addr) {
	for a := range g.Rules {
		if a.Is6() == f.v6 {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// recreated reports whether addrs show that Nomad has created a new namespace at the
// group's path.
func (g *group) recreated(addrs []netip.Addr) bool {
	return len(g.tasks) == 0 && slices.ContainsFunc(addrs, func(a netip.Addr) bool { _, had := g.Rules[a]; return !had })
}

// routes reports whether CNI has set up routing for the group in the address family of to.
func (g *group) routes(to netip.Addr) bool {
	return slices.ContainsFunc(g.addrsOf(family{v6: to.Is6()}), func(a netip.Addr) bool { return g.Rules[a] != nil })
}

// serversMax bounds groupState.Servers; the oldest go first.
const serversMax = 16

func (g *group) addServers(servers []netip.Addr) {
	for _, s := range servers {
		if !slices.Contains(g.Servers, s) {
			g.Servers, g.unsaved = append(g.Servers[max(0, len(g.Servers)+1-serversMax):], s), true
		}
	}
}

func newGroup(t *Task) *group {
	g := &group{path: t.Network, tasks: map[string]*task{}, groupState: groupState{Rules: map[netip.Addr][]rule{}}}
	if saved, err := statefile.Read[groupState](filepath.Join(t.Dir, groupFile)); err == nil && saved != nil && saved.Rules != nil {
		g.groupState = *saved
		return g
	}
	for _, a := range t.Addrs {
		g.Rules[a] = nil
	}
	return g
}

// save writes the group's state if it has changed. What fails is tried again in the next round.
func (g *group) save() {
	if !g.unsaved {
		return
	}
	g.unsaved = false
	for _, t := range g.tasks {
		if statefile.Put(filepath.Join(t.Dir, groupFile), g.groupState) != nil {
			g.unsaved = true
		}
	}
}
