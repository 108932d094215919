package nomad

import (
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
)

// The settlement servers steer Nomad with constraints and affinities on lists of hosts. Each such list
// begins with a marker. A host's name has no colon and no "!", so these entries match no host.
const (
	hostTarget    = "${attr." + HostAttribute + "}"
	markerPrefix  = "joule:"
	shortlistMark = markerPrefix + "shortlist"
	cappedMark    = runjudge.CappedMark
	locatedMark   = markerPrefix + "located"
	avoidPrefix   = "!"
)

// IsPlacement reports whether the value of a constraint or affinity is one that the servers added.
func IsPlacement(value string) bool { return strings.HasPrefix(value, markerPrefix) }

// Shortlist is the constraint that keeps a group on the hosts where it costs least.
type Shortlist struct {
	Hosts   []string
	Avoided []string // hosts on which a task of the group couldn't start
	Capped  bool     // the job's price cap rules out hosts that have room
	Located bool     // the hosts are in the job's Location
	Held    bool     // it is empty, because the run waits for its turn
}

// Constraint returns the shortlist as Nomad takes it.
func (s *Shortlist) Constraint() *api.Constraint {
	entries := []string{shortlistMark}
	if s.Capped {
		entries = append(entries, cappedMark)
	}
	if s.Located {
		entries = append(entries, locatedMark)
	}
	if s.Held {
		entries = append(entries, runjudge.HeldMark)
	}
	entries = append(entries, slices.Sorted(slices.Values(s.Hosts))...)
	for _, host := range s.Avoided {
		entries = append(entries, avoidPrefix+host)
	}
	return api.NewConstraint(hostTarget, api.ConstraintSetContainsAny, strings.Join(entries, ","))
}

// ShortlistOf returns a group's shortlist, or nil.
func ShortlistOf(group *api.TaskGroup) *Shortlist {
	for _, c := range present(group.Constraints) {
		if !IsPlacement(c.RTarget) {
			continue
		}
		s := &Shortlist{}
		for _, entry := range setOf(c.RTarget) {
			switch {
			case IsPlacement(entry):
				s.Capped = s.Capped || entry == cappedMark
				s.Located = s.Located || entry == locatedMark
				s.Held = s.Held || entry == runjudge.HeldMark
			case strings.HasPrefix(entry, avoidPrefix):
				s.Avoided = append(s.Avoided, strings.TrimPrefix(entry, avoidPrefix))
			default:
				s.Hosts = append(s.Hosts, entry)
			}
		}
		return s
	}
	return nil
}

// HostAffinity returns an affinity for a list of hosts. kind names the list for people.
func HostAffinity(kind string, hosts []string, weight int8) *api.Affinity {
	entries := append([]string{markerPrefix + kind}, slices.Sorted(slices.Values(hosts))...)
	return api.NewAffinity(hostTarget, api.ConstraintSetContainsAny, strings.Join(entries, ","), weight)
}

// EveryHostAffinity matches all hosts. Without it, Nomad scores a host that matches no affinity by
// bin packing alone, and a nearly full one beats the preferred ones.
func EveryHostAffinity() *api.Affinity {
	return api.NewAffinity(hostTarget, "!=", markerPrefix+"any", 1)
}

// AvoidHost returns the constraint with which a client retries a job on another host.
func AvoidHost(host string) *api.Constraint { return api.NewConstraint(hostTarget, "!=", host) }

// AvoidedHosts returns the hosts that a group's constraints or its shortlist rule out by name.
func AvoidedHosts(group *api.TaskGroup) (hosts []string) {
	for _, c := range present(group.Constraints) {
		if *c == *AvoidHost(c.RTarget) {
			hosts = append(hosts, c.RTarget)
		}
	}
	if s := ShortlistOf(group); s != nil {
		hosts = append(hosts, s.Avoided...)
	}
	return hosts
}
