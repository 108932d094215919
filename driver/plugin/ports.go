package plugin

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/taskconfig"
)

// port is a port that Nomad has reserved for a task or its group.
type port struct {
	label       string
	value       int  // on the host
	to          int  // where the job wants it to lead in the task; 0: the same
	fromPortMap bool // to comes from port_map, not from the network block
}

// portsOf returns a task's ports with port_map applied: the group's, and those in the
// task's own resources, where jobs declared them before groups had networks.
func portsOf(cfg *nomadpb.TaskConfig, portMap map[string]int) []port {
	var out []port
	add := func(label string, value, to int32) {
		p := port{label: label, value: int(value), to: int(to)}
		if mapped, ok := portMap[label]; ok && mapped != p.to {
			p.to, p.fromPortMap = mapped, true
		}
		out = append(out, p)
	}
	for _, p := range cfg.Resources.Ports {
		add(p.Label, p.Value, p.To)
	}
	for _, n := range cfg.Resources.AllocatedResources.GetNetworks() {
		for _, p := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
			add(p.Label, p.Value, 0)
		}
	}
	return out
}

// publishedPorts are the ports by which others reach a task's group.
func publishedPorts(cfg *nomadpb.TaskConfig) (out []hostapi.Port) {
	for _, p := range cfg.Resources.Ports {
		out = append(out, hostapi.Port{HostIP: p.HostIp, Host: int(p.Value), To: int(p.To)})
	}
	return out
}

// checkPortMap refuses a port_map that comes too late: Nomad has mapped the ports of a group's network. Admission converts it.
func checkPortMap(ports []port, group bool) error {
	var faults []error
	for _, p := range ports {
		if group && p.fromPortMap {
			faults = append(faults, fmt.Errorf("port_map: in a group with a network of its own, write port %q { to = %d } there", p.label, p.to))
		}
	}
	return errors.Join(faults...)
}

// unmappedPortsHint returns advice for a task that wants ports mapped but is on the host's
// network, where none are. It returns "" if no port needs mapping.
func unmappedPortsHint(ports []port) string {
	var list []string
	first := ""
	for _, p := range ports {
		if p.to > 0 && p.to != p.value {
			list = append(list, fmt.Sprintf("%q is %d and not %d", p.label, p.value, p.to))
			first = cmp.Or(first, p.label)
		}
	}
	if len(list) == 0 {
		return ""
	}
	return fmt.Sprintf("This task is on its host's own network, where no port is mapped: %s. Write mode = \"bridge\" in the group's network block to have it mapped, or have the program listen on the port that Nomad gives it (${NOMAD_HOST_PORT_%s})",
		strings.Join(list, ", "), first)
}

// hints returns notices about behaviour of a started task that may surprise its customer.
func hints(cfg *nomadpb.TaskConfig, req *hostapi.StartRequest) []string {
	var tc taskconfig.Config
	if err := nomadplugin.Decode(cfg.MsgpackDriverConfig, &tc); err != nil {
		return nil // startRequest has told of it
	}
	out := []string{volumeLifetimeHint(&tc)}
	if req.NetworkHost && tc.NetworkMode != "host" { // a job that asks for the host's network needs no hint
		out = append(out, unmappedPortsHint(portsOf(cfg, taskconfig.Merge(tc.PortMap))))
	}
	return slices.DeleteFunc(out, func(s string) bool { return s == "" })
}

// volumeLifetimeHint warns that named volumes last only as long as the allocation. It
// returns "" if the job has none.
func volumeLifetimeHint(c *taskconfig.Config) string {
	var names []string
	for _, m := range slices.Concat(c.Mount, c.Mounts) {
		if m.Type == "" || m.Type == "volume" {
			names = append(names, m.Source)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("Volumes %q last as long as this allocation: with ephemeral_disk { sticky = true } in the group, a replacement on the same host keeps them. Nothing moves them to another host", names)
}
