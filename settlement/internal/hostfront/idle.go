package hostfront

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Nomad answers the blocking query of a node without allocations whenever a node with a similar ID gets
// one, and the client asks again at once. So each task would cost calls from a share of all hosts. The
// front holds such an empty answer back until the node has an allocation.
const (
	// holdMax bounds the delay of a task whose event was lost.
	holdMax = 10 * time.Second
	// subscribeEvery is the pause after Nomad's event stream has ended.
	subscribeEvery = 5 * time.Second
)

// idleNodes wakes the calls that are held back.
type idleNodes struct {
	mu      sync.Mutex
	waiting map[string]chan struct{} // by node ID; nil: Nomad's events don't arrive
}

// follow keeps a subscription to Nomad's events until ctx ends.
func (n *idleNodes) follow(ctx context.Context, nomad Nomad) {
	for {
		_ = nomad.FollowAllocations(ctx, n.start, n.wake) // without events, nothing is held back
		n.stop()
		select {
		case <-time.After(subscribeEvery):
		case <-ctx.Done():
			return
		}
	}
}

func (n *idleNodes) start() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.waiting = map[string]chan struct{}{}
}

func (n *idleNodes) stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.waiting {
		close(c)
	}
	n.waiting = nil
}

func (n *idleNodes) wake(node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.waiting[node]; c != nil {
		close(c)
		delete(n.waiting, node)
	}
}

// watch returns a channel that is closed at the node's next event, or nil if no events arrive.
func (n *idleNodes) watch(node string) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waiting != nil && n.waiting[node] == nil {
		n.waiting[node] = make(chan struct{})
	}
	return n.waiting[node]
}

// getClientAllocs lists a node's allocations, and holds back an empty list that follows an empty one.
func (l *Link) getClientAllocs(request object) (object, error) {
	event := l.front.idle.watch(text(request["NodeID"])) // before the query, so that no event is missed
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
