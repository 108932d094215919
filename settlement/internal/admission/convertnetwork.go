package admission

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/hashicorp/nomad/api"
)

// networkKeys are the keys of a task that concern its network.
type networkKeys struct {
	Mode    string         `codec:"network_mode"`
	Ports   []string       `codec:"ports"`
	PortMap map[string]int `codec:"port_map"`
}

// knownMode matches the network modes that Joule's driver accepts, apart from those with "host" or a variable.
var knownMode = regexp.MustCompile(`^(|none|bridge|default|private|slirp4netns|pasta|task:.*)$`)

// bridgePlugin is set on the hosts that have CNI's plugins. Nomad 1.6 also places bridge networks on the others, where they fail.
const bridgePlugin = "${attr.plugins.cni.version.bridge}"

// convertNetwork gives a group a bridge network. Docker gives one to each container, but without it Joule's tasks have only a loopback.
// A job that names Joule's driver may rely on that, so its group gets a bridge only if it needs one.
func (c *conversion) convertNetwork(tasks []*api.Task) error {
	if slices.Contains(c.group.Networks, nil) {
		return refuse("network", "must not be null")
	}
	foreign := slices.ContainsFunc(tasks, isForeign)
	hadNetwork := hasOwnNetwork(c.group)
	if !foreign && !hadNetwork && (c.policy.AllowHostResources || !needsBridge(c.group)) {
		return nil
	}
	if count := countPorts(c.group); count > portsMax {
		return refuse("network", "may have at most %d ports (got %d)", portsMax, count)
	}
	keys := make([]networkKeys, len(tasks))
	wantsBridge := false
	for i, task := range tasks {
		if err := decodeConfig(task.Config, &keys[i]); err != nil {
			return prefixed(within("task", task.Name), err)
		}
		if !knownMode.MatchString(keys[i].Mode) && !mayBeHost(keys[i].Mode) {
			return refuse(within("task", task.Name)+"config.network_mode",
				"hosts have no named networks (got %.64q): put the tasks that speak to each other into one group, and leave it out", keys[i].Mode)
		}
		if isForeign(task) == foreign { // beside docker tasks, ours ask for no network
			wantsBridge = wantsBridge || keys[i].Mode != "none" && !mayBeHost(keys[i].Mode)
		}
	}
	if !wantsBridge {
		return nil
	}
	if len(c.group.Networks) == 0 {
		c.group.Networks = []*api.NetworkResource{{}}
	}
	network := c.group.Networks[0]
	if network.Mode == "" || network.Mode == "host" {
		network.Mode = "bridge"
		c.warn("network.mode", `became "bridge": the group's tasks share one network, and reach each other at 127.0.0.1`)
	}
	if network.Mode == "bridge" {
		constrain(c.group, api.NewConstraint(bridgePlugin, api.ConstraintAttributeIsSet, ""))
	}
	listeners := map[int]string{} // tasks' names by port
	for i, task := range tasks {
		prefix := within("task", task.Name)
		if keys[i].Mode == "none" {
			return refuse(prefix+"config.network_mode", `can't be "none" beside tasks with a network: give the task its own group`)
		}
		moved, err := c.moveTaskPorts(task, network)
		if err != nil {
			return prefixed(prefix, err)
		}
		if err := c.applyPortMap(task, keys[i].PortMap, network); err != nil {
			return prefixed(prefix, err)
		}
		if hadNetwork && !isForeign(task) {
			continue // it was written for a shared network, and may name a neighbour's port
		}
		for _, label := range slices.Concat(keys[i].Ports, moved) {
			port := value(findPort(network, label))
			number := cmp.Or(port.To, port.Value)
			if other, taken := listeners[number]; taken && number > 0 && other != task.Name {
				return refuse(prefix+"config.ports", "task %.64q listens on port %d too, and a group's tasks share one network: give one of them its own group", other, number)
			}
			listeners[number] = task.Name
		}
	}
	c.makePortsDynamic(network)
	return nil
}

// hasOwnNetwork reports whether Nomad makes a network namespace for a group.
func hasOwnNetwork(group *api.TaskGroup) bool {
	return len(group.Networks) > 0 && group.Networks[0].Mode != "" && group.Networks[0].Mode != "host"
}

// needsBridge reports whether a group of Joule's tasks, without a network of its own, was written for Docker's.
// A group that release 0.7 accepted keeps the host's network if it shows that it means that one.
func needsBridge(group *api.TaskGroup) bool {
	services := slices.Clone(group.Services)
	networks := slices.Clone(group.Networks)
	publishes := false
	for _, task := range group.Tasks {
		own := slices.DeleteFunc(slices.Clone(value(value(task).Resources).Networks), func(n *api.NetworkResource) bool { return n == nil })
		ports, _ := value(task).Config["ports"].([]any)
		publishes = publishes || len(ports) > 0 || value(task).Config["port_map"] != nil || len(portLabels(own)) > 0
		networks = append(networks, own...)
		services = append(services, value(task).Services...)
	}
	hasStaticPort := false
	for _, network := range networks {
		hasStaticPort = hasStaticPort || len(network.ReservedPorts) > 0
		publishes = publishes || slices.ContainsFunc(network.DynamicPorts, func(port api.Port) bool { return port.To != 0 })
	}
	wasRefused := hasStaticPort || len(portLabels(networks)) > 0 && slices.ContainsFunc(services, isForConsul)
	return wasRefused || publishes && !meansHostNetwork(group)
}

func isForConsul(service *api.Service) bool {
	return value(service).Provider == "consul" || slices.ContainsFunc(value(service).Checks, func(check api.ServiceCheck) bool { return check.Type != "tcp" })
}

// hostAddress matches the variables with a port's address on the host, to which a task in a bridge network can't bind.
var hostAddress = regexp.MustCompile(`NOMAD_(ADDR|IP|HOST_ADDR|HOST_IP|HOST_PORT)_`)

func meansHostNetwork(group *api.TaskGroup) bool {
	if len(group.Networks) > 0 && group.Networks[0].Mode == "host" || requires(group, hostNetworkAttribute) {
		return true
	}
	return slices.ContainsFunc(group.Tasks, func(task *api.Task) bool {
		texts := fmt.Sprint(value(task).Config, value(task).Env)
		return hostAddress.MatchString(texts) ||
			slices.ContainsFunc(value(task).Templates, func(t *api.Template) bool { return hostAddress.MatchString(value(value(t).EmbeddedTmpl)) })
	})
}

const hostNetworkAttribute = "${attr.driver.joule.host_network}"

// portsMax bounds the work of converting a group.
const portsMax = 1000

// countPorts counts the ports of a group and of its tasks.
func countPorts(group *api.TaskGroup) (count int) {
	networks := slices.Clone(group.Networks)
	for _, task := range group.Tasks {
		networks = append(networks, value(value(task).Resources).Networks...)
	}
	for _, network := range networks {
		count += len(value(network).DynamicPorts) + len(value(network).ReservedPorts)
	}
	return count
}

// findPort returns a network's port with a label, or nil.
func findPort(network *api.NetworkResource, label string) *api.Port {
	for _, ports := range [][]api.Port{network.DynamicPorts, network.ReservedPorts} {
		if i := slices.IndexFunc(ports, func(port api.Port) bool { return port.Label == label }); i >= 0 {
			return &ports[i]
		}
	}
	return nil
}

// labelOfPort returns the label of the group's port on which a task listens with a number. Any other text stays as it is.
func labelOfPort(networks []*api.NetworkResource, number string) string {
	for _, network := range networks {
		for _, port := range slices.Concat(network.DynamicPorts, network.ReservedPorts) {
			if strconv.Itoa(port.To) == number {
				return port.Label
			}
		}
	}
	return number
}

// moveTaskPorts moves the ports of a task's resources to its group's network, and returns their labels.
func (c *conversion) moveTaskPorts(task *api.Task, to *api.NetworkResource) ([]string, error) {
	networks := value(task.Resources).Networks
	if len(networks) == 0 {
		return nil, nil
	}
	if slices.Contains(networks, nil) {
		return nil, refuse("resources.network", "must not be null")
	}
	labels := portLabels(networks)
	for _, label := range labels {
		if findPort(to, label) != nil {
			return nil, refuse("resources.network: "+within("port", label)+"label", "the group has that port already: rename one of them")
		}
	}
	for _, network := range networks {
		to.DynamicPorts = append(to.DynamicPorts, network.DynamicPorts...)
		to.ReservedPorts = append(to.ReservedPorts, network.ReservedPorts...)
	}
	task.Resources.Networks = nil
	c.warn(within("task", task.Name)+"resources.network", "its ports moved to the group's network")
	return labels, nil
}

func (c *conversion) applyPortMap(task *api.Task, portMap map[string]int, network *api.NetworkResource) error {
	if len(portMap) == 0 {
		return nil
	}
	for _, label := range slices.Sorted(maps.Keys(portMap)) {
		port := findPort(network, label)
		if port == nil {
			return refuse("config.port_map", "must name ports of the group or the task (got %.64q)", label)
		}
		port.To = portMap[label]
	}
	delete(task.Config, "port_map")
	c.warn(within("task", task.Name)+"config.port_map", "became `to` in the group's ports")
	return nil
}

func (c *conversion) makePortsDynamic(network *api.NetworkResource) {
	if c.policy.AllowHostResources {
		return
	}
	for _, port := range network.ReservedPorts {
		c.warn("network: "+within("port", port.Label)+"static", "a host's own ports aren't for rent here, so Nomad chooses the host's port instead of %d", port.Value)
		network.DynamicPorts = append(network.DynamicPorts, api.Port{Label: port.Label, To: cmp.Or(port.To, port.Value), HostNetwork: port.HostNetwork})
	}
	network.ReservedPorts = nil
}
