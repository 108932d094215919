package hostfront

import (
	"context"
	"math/rand/v2"
	"time"
)

// Nomad answers the blocking query of a node without allocations whenever a node with a similar ID gets
// one, and the client asks again at once. So each task would cost calls from a share of all hosts. The
// front holds such an empty answer back until the mirror of Nomad shows an allocation on the node.
const (
	// holdMax is the longest time for which an answer is held back.
	holdMax = 2 * time.Minute
	// mirrorAgeMax is how old the mirror may be during a hold. It is checked at that interval, so a
	// mirror that has stalled delays a task by twice this time at most. Package reliability syncs
	// the mirror every two or three seconds.
	mirrorAgeMax = 5 * time.Second
)

// Mirror is what the front needs of nomadstate.Mirror.
type Mirror interface {
	NextAllocationChange(node string) <-chan struct{}
	IsIdle(node string) bool
	SyncedAt() time.Time
}

// getClientAllocs lists a node's allocations, and holds back an empty list that follows an empty one.
func (l *Link) getClientAllocs(request object) (object, error) {
	mirror, node := l.front.nomad.Mirror, text(request["NodeID"])
	changed := mirror.NextAllocationChange(node) // before the query, so that no event is missed
	if reply, err := l.catchUpAfterRestore(request); reply != nil || err != nil {
		return reply, err
	}
	reply, err := l.nomad.query("Node.GetClientAllocs", request)
	if err != nil {
		return nil, err
	}
	empty := len(child(reply["Allocs"])) == 0
	wasEmpty := l.hadNoAllocs.Swap(empty)
	if empty && wasEmpty && changed != nil {
		hold(l.ctx, mirror, node, changed)
	}
	return reply, nil
}

// hold waits until changed is closed, or until the mirror is too old to show such a change.
func hold(ctx context.Context, mirror Mirror, node string, changed <-chan struct{}) {
	if !mirror.IsIdle(node) { // the answer is from a Nomad server that lags behind
		return
	}
	ctx, cancel := context.WithTimeout(ctx, holdMax/2+rand.N(holdMax/2))
	defer cancel()
	for {
		select {
		case <-changed:
			return
		case <-ctx.Done():
			return
		case <-time.After(mirrorAgeMax):
		}
		if time.Since(mirror.SyncedAt()) > mirrorAgeMax {
			return
		}
	}
}
