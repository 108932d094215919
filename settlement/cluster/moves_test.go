//go:build !race

// Not under the race detector: where hashicorp/raft v1.8.0 logs that a server
// can't be reached, it reads its address without the lock (replication.go, line
// 521), while another goroutine may change it.

package cluster_test

import (
	"fmt"
	"testing"
)

// A server moves to another address and says so itself.
func TestServerMoves(t *testing.T) {
	t.Parallel()
	b := newBoxes(t, 3, nil)
	b.put(0, "a")
	mover := (b.leader() + 1) % 3
	b.close(mover)
	b.all[mover].addr = ""
	b.start(mover, false)
	b.put((mover+1)%3, "b")
	b.eventually("read on the server that moved", func() error { return b.has(mover, "b") })
	leader := b.leader()
	b.eventually("know its address", func() error {
		if p := b.peer(leader, b.all[mover].id); p.Address != b.all[mover].addr || !p.Healthy || !p.Voter {
			return fmt.Errorf("%+v", p)
		}
		return nil
	})
	b.quiet(-1)
}
