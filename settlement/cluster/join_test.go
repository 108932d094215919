//go:build !race

// Not under the race detector, as moves_test.go.

package cluster_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// Two servers have swapped addresses. The second asks to join in the middle of the first one's move.
// If the leader read its list then, it could undo that move.
func TestOverlappingJoinsTakeTurns(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		b := newBoxes(t, 5, nil)
		b.put(0, "before")
		leader := b.leader()
		first, second := b.all[(leader+1)%5], b.all[(leader+2)%5]
		b.close((leader + 1) % 5)
		b.close((leader + 2) % 5)
		first.addr, second.addr = second.addr, first.addr

		var moves atomic.Int32
		paused, resume := make(chan struct{}), make(chan struct{})
		b.onMessage.Store(new(func(message string) {
			if message == "a server has a new address" && moves.Add(1) == 1 {
				close(paused)
				<-resume
			}
		}))
		peer := joulev1connect.NewPeerServiceClient(b.client(leader), "http://"+b.all[leader].addr)
		join := func(x *box) {
			if _, err := peer.Join(t.Context(), &joulev1.JoinRequest{Id: x.id, Name: x.id, Address: x.addr}); err != nil {
				t.Errorf("join of %s: %v", x.id, err)
			}
		}
		store := b.all[leader].node.Store()

		var joins sync.WaitGroup
		joins.Go(func() { join(first) })
		select {
		case <-paused:
		case <-time.After(limit):
			t.Fatal("the leader has logged no move")
		}
		before := store.Peers()
		joins.Go(func() { join(second) })
		time.Sleep(time.Second)
		if now := store.Peers(); !slices.Equal(now, before) {
			t.Errorf("during the first move, the list changed from %v to %v", before, now)
		}
		close(resume)
		joins.Wait()
		for _, x := range []*box{first, second} {
			if got := b.peer(leader, x.id).Address; got != x.addr {
				t.Errorf("%s is listed at %s, want %s", x.id, got, x.addr)
			}
		}
	})
}
