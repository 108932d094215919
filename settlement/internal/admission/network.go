package admission

import (
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// checkHostNetwork comes before checkNetworks, since a bridge resolves the refusal of a static port too: Convert makes it dynamic.
func checkHostNetwork(group *api.TaskGroup, p Policy) error {
	for _, task := range group.Tasks {
		if mode, _ := value(task).Config["network_mode"].(string); mayBeHost(mode) && !p.AllowHostResources {
			return refuse(within("task", task.Name)+"config.network_mode", "the host's network and its static ports aren't for rent here (got %.64q): "+
				"remove the line, and give the group network { mode = \"bridge\" } with `to` instead of `static` in its ports", mode)
		}
	}
	return nil
}

func checkNetworks(networks []*api.NetworkResource, p Policy) error {
	for _, network := range networks {
		switch {
		case network == nil:
			return refuse("network", "must not be null")
		case !slices.Contains([]string{"", "bridge", "none", "host"}, network.Mode): // with "host", a task still has only a loopback
			return refuse("network.mode", `must be "bridge" or "none" (got %.64q)`, network.Mode)
		case len(value(network.CNI).Args) > 0:
			return refuse("network.cni", "isn't supported: the host's network plugins take no arguments from a job")
		case len(network.ReservedPorts) > 0 && !p.AllowHostResources:
			port := network.ReservedPorts[0]
			return refuse("network: "+within("port", port.Label)+"static", "a host's own ports aren't for rent here (got %d): use `to`", port.Value)
		}
	}
	return nil
}

func portLabels(networks []*api.NetworkResource) []string {
	var labels []string
	for _, network := range networks {
		for _, port := range slices.Concat(network.DynamicPorts, network.ReservedPorts) {
			labels = append(labels, port.Label)
		}
	}
	return labels
}

// checkable are the ports that a service's checks may name.
type checkable struct {
	labels  []string
	numbers bool // any port at the group's own address
}

// checkablePorts is for a group's own services. Nomad lets those of a task use only labels.
func checkablePorts(group *api.TaskGroup) checkable {
	return checkable{labels: portLabels(group.Networks), numbers: hasOwnNetwork(group) && group.Networks[0].Mode == "bridge"}
}

func (c checkable) has(port, addressMode string) bool {
	number, err := strconv.ParseUint(port, 10, 16)
	isOwnNumber := c.numbers && addressMode == "alloc" && err == nil && number > 0
	return isOwnNumber || slices.Contains(c.labels, port)
}

// checkServices allows a Nomad service only the checks that connect to one of its group's ports. The
// supplier's Nomad client runs them on the host's network, and would follow an HTTP redirect anywhere.
// So Convert stores an HTTP check in another form: see confinement.CheckHeader.
func checkServices(services []*api.Service, ports checkable) error {
	for _, service := range services {
		if service == nil {
			return refuse("service", "must not be null")
		}
		field := within("service", service.Name)
		if service.Connect != nil {
			return refuse(field+"connect", "isn't supported: use Joule's private names")
		}
		if service.Provider != "" && service.Provider != nomadProvider { // Admit fills in the default
			return refuse(field+"provider", `must be "nomad", since Joule has no Consul (got %.64q; Nomad's API fills in "consul" by default)`, service.Provider)
		}
		for _, check := range service.Checks {
			if err := checkServiceCheck(service, check, ports); err != nil {
				return prefixed(field, err)
			}
		}
	}
	return nil
}

func checkServiceCheck(service *api.Service, check api.ServiceCheck, ports checkable) error {
	port := check.PortLabel
	if port == "" {
		port = service.PortLabel
	}
	switch {
	case check.Type != "tcp":
		return refuse("check.type", `hosts can't run it as it is (got %.64q): submit a file with an "http" or "tcp" check`, check.Type)
	case service.Address != "":
		return refuse("address", "can't be combined with a check (got %.64q)", service.Address)
	case strings.Contains(port, "${"): // the client would take a number there for one of the host's ports
		return refuse("check.port", "may use no variables (got %.64q)", port)
	case !ports.has(port, check.AddressMode):
		return refuse("check.port", "must name a port of the group (got %.64q): if the port is in a task's resources, move that network block to the group", port)
	}
	return nil
}
