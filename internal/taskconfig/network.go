package taskconfig

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// Service makes a pool reachable for users, whose requests go to the holders of its slots.
// Only settlement servers and gateways read the rest of the job's service block.
type Service struct {
	Port      int    `json:"port"`                // on the task's own loopback
	Protocol  string `json:"protocol,omitempty"`  // "tcp", or else it is HTTP
	Private   bool   `json:"private,omitempty"`   // only tasks of its namespace reach it
	Namespace string `json:"namespace,omitempty"` // its job's; "" from older plugins
}

// Validate checks the port. The error names the key and its value.
func (s *Service) Validate() error {
	if s.Port < 1 || s.Port > 65535 {
		return fmt.Errorf("service.port: must be from 1 to 65535, as the task listens (got %d)", s.Port)
	}
	return nil
}

// ServiceKey is a Service as a job has it. What else a job says there is settlement's alone, which
// reads it from Nomad's own copy of the job.
type ServiceKey struct {
	Port     int    `codec:"port"`
	Protocol string `codec:"protocol"`
	Private  bool   `codec:"private"`
}

// CheckService reports every fault of a task's service, which may be nil, each with what to write instead.
func CheckService(s *Service, hasPool, onHostNetwork bool) (faults []error) {
	if s == nil {
		return nil
	}
	if err := s.Validate(); err != nil {
		faults = append(faults, err)
	}
	if !hasPool {
		faults = append(faults, errors.New("service: its address leads to who holds a slot of a pool: write a pool block beside it, such as pool { active = 1 }"))
	}
	if onHostNetwork {
		faults = append(faults, errors.New("service: users reach a task in a network of its own, not in the host's: write mode = \"bridge\" in the group's network block, or leave out network_mode and ports"))
	}
	return faults
}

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

// CheckReach reports every fault of a task's private names.
func CheckReach(names []string, onHostNetwork bool) (faults []error) {
	if len(names) > reachMax {
		return []error{fmt.Errorf("reach: at most %d names (got %d)", reachMax, len(names))}
	}
	taken := map[netip.Addr]string{}
	for i, name := range names {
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
	if len(names) > 0 && onHostNetwork {
		faults = append(faults, errors.New("reach: private names exist in a task's own network, not in the host's: write mode = \"bridge\" in the group's network block, or leave out network_mode and ports"))
	}
	return faults
}

// ExtraHost reads one of extra_hosts: "db:10.0.0.7".
func ExtraHost(text string) (name, address string, err error) {
	name, address, _ = strings.Cut(text, ":")
	if name == "" || strings.ContainsAny(name, " \t\n#") || net.ParseIP(address) == nil {
		return "", "", fmt.Errorf("must be a name and an address such as \"db:10.0.0.7\" (got %q)", text)
	}
	return name, address, nil
}

// onHostNetwork reports whether a task needs its host's network. A task that wants another task's network, in
// Podman's words ("task:db") or Docker's ("container:db-${NOMAD_ALLOC_ID}"), shares the group's or the host's.
func (c *Config) onHostNetwork(p *Placement) bool {
	switch {
	case c.NetworkMode == "host":
		return true
	case c.NetworkMode == "none", p.GroupNetwork:
		return false
	}
	return len(p.Ports) > 0 || strings.HasPrefix(c.NetworkMode, "task:") || strings.HasPrefix(c.NetworkMode, "container:")
}

// checkNetwork compares a config with its group's network.
func (c *Config) checkNetwork(p *Placement) (faults []error) {
	if strings.HasPrefix(c.NetworkMode, "container:") && !strings.HasSuffix(c.NetworkMode, "-"+p.AllocID) {
		faults = append(faults, fmt.Errorf("network_mode: tasks share a network with those of their own group (container:TASK-${NOMAD_ALLOC_ID}), not with others (got %q)", c.NetworkMode))
	}
	if c.NetworkMode == "none" && p.GroupNetwork {
		faults = append(faults, errors.New(`network_mode: must be left out in a group with a network of its own (got "none")`))
	}
	for i, label := range c.Ports {
		if !slices.Contains(p.Ports, label) {
			faults = append(faults, fmt.Errorf("ports[%d]: no port of that name in the group's network block (got %q)", i, label))
		}
	}
	for _, label := range slices.Sorted(maps.Keys(Merge(c.PortMap))) {
		if !slices.Contains(p.Ports, label) {
			faults = append(faults, fmt.Errorf("port_map: no port of that name in the group's network block (got %q)", label))
		}
	}
	return faults
}
