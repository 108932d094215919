package hostfront

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Nomad itself records which host a node belongs to, in the attribute that register overwrites. So all
// servers agree on it, also after a restart.

func ownerOf(node object) string { return text(child(node["Attributes"])[nomad.HostAttribute]) }

// ownNode returns an error unless the node is the host's. The first such node becomes the link's only one.
func (l *Link) ownNode(id string) error {
	if bound := l.boundNode(); bound != "" {
		return sameNode(bound, id)
	}
	node, err := l.lookUpNode(id)
	if err != nil {
		return err
	}
	if node == nil || ownerOf(node) == "" {
		return errNoNode
	}
	if err := l.checkClaim(id, node); err != nil {
		return err
	}
	registered, err := l.wantedAttributes()
	if err != nil {
		return err
	}
	for name := range registered {
		registered[name] = text(child(node["Attributes"])[name])
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.node == "" {
		l.node, l.registered = id, registered
	}
	return sameNode(l.node, id)
}

func (l *Link) boundNode() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.node
}

func sameNode(bound, id string) error {
	if id != bound {
		return denied("node %.36q is not this host's", id)
	}
	return nil
}

// lookUpNode returns nil for a node that Nomad doesn't have.
func (l *Link) lookUpNode(id string) (object, error) {
	if !uuid.MatchString(id) {
		return nil, denied("%.64q is not a node ID", id)
	}
	reply, err := l.lookUp("Node.GetNode", object{"NodeID": id})
	return child(reply["Node"]), err
}

// checkClaim returns an error unless the host may use a node ID. node is what Nomad has under that ID, or nil.
// A node without an owner passes, since Nomad lets only the holder of its secret register it.
func (l *Link) checkClaim(id string, node object) error {
	owner, status := ownerOf(node), text(node["Status"])
	switch {
	case owner != "" && owner != l.host.name:
		return denied("node %s belongs to another host", id)
	case owner != "" && status != "down" && status != "disconnected":
		return nil
	case node == nil:
		if err := l.checkNoInheritance(id); err != nil {
			return err
		}
	}
	return l.checkNoOtherNode(id)
}

// checkNoInheritance refuses the ID of another host's purged node, whose allocations Nomad still has.
func (l *Link) checkNoInheritance(id string) error {
	reply, err := l.lookUp("Node.GetAllocs", object{"NodeID": id})
	if err != nil {
		return err
	}
	allocs, err := list(reply["Allocs"])
	if err != nil {
		return err
	}
	foreign := false
	err = l.front.ledger.ReadHere(func(state *ledger.Ledger) {
		for _, alloc := range allocs {
			h, enrolled := state.Host(text(alloc["NodeName"]))
			foreign = foreign || enrolled && h.Name != l.host.name
		}
	})
	if foreign {
		return denied("node %s belongs to another host", id)
	}
	return err
}

// checkNoOtherNode keeps a host from multiplying its share of the work with more nodes. It purges a node whose
// client is gone, as after the loss of the client's directory, because Nomad's own timers don't run out.
func (l *Link) checkNoOtherNode(id string) error {
	filter := fmt.Sprintf(`Name == %q and ID != %q and %q in Attributes and Status != "down" and Status != "disconnected"`,
		l.host.name, id, admission.GuardedDownloadsAttribute)
	reply, err := l.lookUp("Node.List", object{"Filter": filter})
	if err != nil {
		return err
	}
	others, err := list(reply["Nodes"])
	if err != nil {
		return err
	}
	for _, other := range others {
		otherID := text(other["ID"])
		if !l.clientIsGone(otherID) {
			return denied("host %s already has node %s, whose Nomad client must stop first", l.host.name, otherID)
		}
		if err := l.purge(otherID); err != nil {
			return err
		}
	}
	return nil
}

// clientIsGone reports whether it is certain that no Nomad server has a connection to a node.
func (l *Link) clientIsGone(node string) bool {
	if l.front.hasLinkOf(l.host, node) {
		return false
	}
	_, err := l.lookUp("ClientStats.Stats", object{"NodeID": node})
	return err != nil && strings.Contains(err.Error(), "No path to node")
}

func (l *Link) purge(node string) error {
	_, err := l.lookUp("Node.Deregister", object{"NodeID": node})
	return err
}

// hasCurrentAttributes reports whether the link's node has the ledger's facts in Nomad.
func (l *Link) hasCurrentAttributes() (bool, error) {
	wanted, err := l.wantedAttributes()
	if err != nil {
		return false, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Equal(l.registered, wanted), nil
}

// purgeIfOutdated purges the link's node unless it has the ledger's facts.
func (l *Link) purgeIfOutdated() error {
	node := l.boundNode()
	current, err := l.hasCurrentAttributes()
	if node == "" || current || err != nil {
		return err
	}
	return l.purge(node)
}

func (l *Link) register(request object) (object, error) {
	l.host.registering.Lock()
	defer l.host.registering.Unlock()
	node := child(request["Node"])
	id := text(node["ID"])
	if bound := l.boundNode(); bound != "" && bound != id {
		return nil, sameNode(bound, id)
	}
	stored, err := l.lookUpNode(id)
	if err != nil {
		return nil, err
	}
	if err := l.checkClaim(id, stored); err != nil {
		return nil, err
	}
	wanted, err := l.wantedAttributes()
	if err != nil {
		return nil, err
	}
	if err := l.rewriteNode(node, wanted); err != nil {
		return nil, err
	}
	delete(request, "NodeEvent")
	delete(request, "CreateNodePool")
	if stored == nil && uuid.MatchString(text(request["AuthToken"])) {
		delete(request, "AuthToken") // Nomad refuses a purged node's secret, and the client would wait 15 s to try without
	}
	reply, err := l.nomad.query("Node.Register", request)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	l.node, l.registered = id, wanted
	l.mu.Unlock()
	l.rewriteServers(reply)
	return reply, l.hideAside(reply)
}

// privilegedFields are the fields of a node that a host may not set.
var privilegedFields = []string{
	"NodePool",                               // operators keep their own jobs and machines apart with pools
	"HTTPAddr",                               // Nomad's CLI would send its token there
	"CSIControllerPlugins", "CSINodePlugins", // a plugin gets volumes' secrets
	"DrainStrategy", "LastDrain", "Events", // the leader trusts these
}

func (l *Link) rewriteNode(node object, wanted map[string]string) error {
	attributes, resources := child(node["Attributes"]), child(node["NodeResources"])
	if attributes == nil || resources == nil {
		return denied("the node lacks attributes or resources")
	}
	err := errors.Join(
		checkElements(node["Drivers"]),
		checkElements(node["HostVolumes"]),
		checkElements(node["HostNetworks"]),
		checkElements(child(node["Resources"])["Networks"]),
		checkElements(child(node["Reserved"])["Networks"]),
		checkElements(resources["Networks"]),
		checkElements(resources["NodeNetworks"]),
		checkElements(resources["Devices"], "Instances"),
		checkElements(resources["Devices"], "Attributes"))
	if err != nil {
		return err
	}
	for _, field := range privilegedFields {
		delete(node, field)
	}
	node["Name"] = l.host.name
	if text(node["Status"]) != "ready" { // a node that began as down would escape checkNoOtherNode
		node["Status"] = "initializing"
	}
	overwriteAttributes(attributes, wanted)
	capMemory(resources, wanted)
	capGPUMemory(resources, wanted)

	driver := child(child(node["Drivers"])[driverName])
	if driver == nil {
		driver = object{} // not detected
	}
	if child(driver["Attributes"]) == nil {
		driver["Attributes"] = object{}
	}
	overwriteAttributes(child(driver["Attributes"]), wanted)
	if wanted[retiredAttribute] != "" {
		driver["Healthy"], driver["HealthDescription"] = false, "the host is retired"
	}
	node["Drivers"] = object{driverName: driver}
	attributes[usableAttribute] = usableParts(driver, resources)
	return nil
}

// usableAttribute changes a node's computed class when its driver or a card fails or recovers. Nomad leaves health out of
// that class, and never offers a waiting job a class that it has ruled out. The job would wait beside a repaired host.
const usableAttribute = "joule.usable"

func usableParts(driver, resources object) string {
	healthyCards := []int{}
	groups, _ := elements(resources["Devices"]) // rewriteNode has checked them
	for _, group := range groups {
		cards, _ := elements(group["Instances"])
		healthyCards = append(healthyCards, len(slices.DeleteFunc(cards, func(card object) bool { return card["Healthy"] != true })))
	}
	return fmt.Sprintf("driver %t, cards %v", driver["Healthy"] == true, healthyCards)
}

// rewriteServers names hostd as the only server, since the client dials those that a reply lists.
func (l *Link) rewriteServers(reply object) {
	reply["Servers"] = []any{object{"RPCAdvertiseAddr": l.hostd.String()}}
	if text(reply["LeaderRPCAddr"]) != "" {
		reply["LeaderRPCAddr"] = l.hostd.String()
	}
}

// heartbeat has the client register again if the ledger's facts have changed. A host can't keep old prices
// in Nomad by ignoring that, because the front then purges its node: see heartbeatSweeps.
func (l *Link) heartbeat(request object) (object, error) {
	if err := l.checkNodeID(request); err != nil {
		return nil, err
	}
	current, err := l.hasCurrentAttributes()
	if err != nil {
		return nil, err
	}
	if !current {
		return nil, fmt.Errorf("%w with the ledger's current attributes", errNoNode)
	}
	l.host.sweepsSinceHeartbeat.Store(0)
	request["Status"] = "ready"
	delete(request, "NodeEvent")
	reply, err := l.nomad.query("Node.UpdateStatus", request)
	if errors.Is(err, errDenied) { // what Nomad with ACLs says to a purged node, whose client would never register again
		return nil, errNoNode
	}
	if err != nil {
		return nil, err
	}
	l.rewriteServers(reply)
	return reply, l.hideAside(reply)
}

func (l *Link) checkNodeID(request object) error {
	return l.ownNode(text(request["NodeID"]))
}

// checkDrain lets a client drain itself when it shuts down. It can't cancel a drain.
func (l *Link) checkDrain(request object) error {
	if child(request["DrainStrategy"]) == nil {
		return denied("a host may start a drain, but not end one")
	}
	request["MarkEligible"] = false
	request["Meta"] = object{"message": "shutting down"}
	return l.checkNodeID(request)
}

func (l *Link) checkEvents(request object) error {
	byNode := child(request["NodeEvents"])
	if byNode == nil {
		return denied("the request has no events")
	}
	for id, events := range byNode {
		if err := l.ownNode(id); err != nil {
			return err
		}
		if err := checkElements(events); err != nil {
			return err
		}
	}
	return nil
}
