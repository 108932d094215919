package hostapi

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
)

// reachMax bounds the private names of one task. Each takes one of the 64 BPF programs that a
// network may have, and two while the relay is upgraded.
const reachMax = 16

const privateSuffix = ".internal"

var twoLabels = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.){2}internal$`)

// PrivateName returns an entry of a job's reach list in its full form, GROUP.JOB.internal.
func PrivateName(text string) string {
	name := strings.ToLower(strings.TrimSuffix(strings.TrimSpace(text), "."))
	return strings.TrimSuffix(name, privateSuffix) + privateSuffix
}

// PrivateAddress returns the address of a private name, in 127.128.0.0/10. It follows from the
// name alone, so tasks that share a network agree on it.
func PrivateAddress(name string) netip.Addr {
	sum := sha256.Sum256([]byte(name))
	return netip.AddrFrom4([4]byte{127, 128 | sum[0]>>2, sum[1], sum[2]})
}

// CheckReach reports every fault of a request's private names.
func (r *StartRequest) CheckReach() (faults []error) {
	if len(r.Reach) > reachMax {
		return []error{fmt.Errorf("reach: at most %d names (got %d)", reachMax, len(r.Reach))}
	}
	taken := map[netip.Addr]string{}
	for i, name := range r.Reach {
		addr := PrivateAddress(name)
		switch other := taken[addr]; {
		case strings.Count(name, ".") == 3:
			faults = append(faults, fmt.Errorf("reach[%d]: a private name has no namespace, since tasks reach only their own customer's services: write GROUP.JOB.internal (got %.200q)", i, name))
		case !twoLabels.MatchString(name):
			faults = append(faults, fmt.Errorf("reach[%d]: must be GROUP.JOB.internal without a port, with the labels of its address in `joule service list` (got %.200q)", i, name))
		case other != "" && other != name:
			faults = append(faults, fmt.Errorf("reach[%d]: %q and %q would both have the address %s: rename one group", i, other, name, addr))
		}
		taken[addr] = name
	}
	if len(r.Reach) > 0 && r.NetworkHost {
		faults = append(faults, errors.New("reach: private names exist in a task's own network, not in the host's: write mode = \"bridge\" in the group's network block, or leave out network_mode and ports"))
	}
	return faults
}

// Caller is a task that uses private names.
type Caller struct {
	Lease uint64   `json:"lease"`
	Dir   string   `json:"dir"` // its shim's files
	Names []string `json:"names"`
}

// CallerState is what a relay does for a Caller. A relay reports it once it listens, or has failed to.
type CallerState struct {
	Error string `json:"error,omitempty"` // why it doesn't listen
	// Failures has, by name, why a connection last failed.
	Failures map[string]string `json:"failures,omitempty"`
}
