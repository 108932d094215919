package hostfront

import (
	"math/rand/v2"
	"time"
)

// Nomad answers the blocking query of a node without allocations whenever a node with a similar ID gets
// one, and the client asks again at once. So each task would cost calls from a share of all hosts. The
// front holds such an empty answer back until the node has an allocation.
// holdMax bounds the delay of a task whose event was lost.
const holdMax = 10 * time.Second

// getClientAllocs lists a node's allocations, and holds back an empty list that follows an empty one.
func (l *Link) getClientAllocs(request object) (object, error) {
	event := l.front.nomad.NextAllocationChange(text(request["NodeID"])) // before the query, so that no event is missed
	if reply, err := l.catchUpAfterRestore(request); reply != nil || err != nil {
		return reply, err
	}
	reply, err := l.nomad.query("Node.GetClientAllocs", request)
	if err != nil {
		return nil, err
	}
	empty := len(child(reply["Allocs"])) == 0
	wasEmpty := l.hadNoAllocs.Swap(empty)
	if !empty || !wasEmpty || event == nil {
		return reply, nil
	}
	select {
	case <-event:
	case <-time.After(holdMax/2 + rand.N(holdMax/2)):
	case <-l.ctx.Done():
	}
	return reply, nil
}
