package hostfront

import (
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/runwait"
)

func isAside(node object) bool {
	mark := text(child(child(node["LastDrain"])["Meta"])[runwait.AsideKey])
	return mark != "" && text(node["SchedulingEligibility"]) == api.NodeSchedulingIneligible
}

// statusForSuccessor returns the client status that an allocation's successor is told. On an unreachable host, a service
// or a pending task counts as lost also while runs keep that node in Nomad (rule R7). Its successor would otherwise wait as long as they do.
func (l *Link) statusForSuccessor(alloc object) (any, error) {
	status := alloc["ClientStatus"]
	isServing := text(status) == api.AllocClientStatusRunning && text(child(alloc["Job"])["Type"]) == api.JobTypeService
	if !isServing && text(status) != api.AllocClientStatusPending {
		return status, nil
	}
	node, err := l.lookUpNode(text(alloc["NodeID"]))
	if err != nil {
		return nil, err
	}
	if node == nil || isAside(node) {
		return api.AllocClientStatusLost, nil
	}
	return status, nil
}

// hideAside keeps a client from learning that its node is ineligible while it is set aside. After a purge, the client
// would register it as ineligible, and nothing would readmit it.
func (l *Link) hideAside(reply object) error {
	if text(reply["SchedulingEligibility"]) != api.NodeSchedulingIneligible {
		return nil
	}
	node, err := l.lookUpNode(l.boundNode())
	if isAside(node) {
		delete(reply, "SchedulingEligibility")
	}
	return err
}
