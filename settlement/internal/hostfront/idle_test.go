package hostfront

import (
	"errors"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// A real Nomad's event wakes the node that got an allocation, and no other.
func TestIdleNodeIsWokenByItsAllocation(t *testing.T) {
	c := startCluster(t)
	busy, other := c.addHost(t, "busy"), newClient("other")
	events, err := nomad.NewClient(c.api.Address(), c.token)
	must(t, err)
	var idle idleNodes
	if idle.watch(busy.node) != nil {
		t.Fatal("a call would be held back although no events arrive")
	}
	go idle.follow(t.Context(), Nomad{FollowAllocations: events.FollowAllocations})
	var ours, theirs <-chan struct{}
	eventually(t, "the subscription", func() error {
		ours, theirs = idle.watch(busy.node), idle.watch(other.node)
		if ours == nil || theirs == nil {
			return errors.New("none yet")
		}
		return nil
	})
	_, _, err = c.api.Jobs().Deregister(busy.name, false, &api.WriteOptions{Namespace: busy.name})
	must(t, err)
	eventually(t, "the event", func() error {
		if !isClosed(ours) {
			return errors.New("none yet")
		}
		return nil
	})
	if isClosed(theirs) {
		t.Error("another node was woken")
	}
	idle.stop()
	if !isClosed(theirs) {
		t.Error("a call is still held back although the events have ended")
	}
}
