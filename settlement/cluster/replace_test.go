//go:build !race

// Not under the race detector, as moves_test.go.

package cluster_test

import (
	"fmt"
	"testing"
	"time"
)

// One disk lost costs nothing that was acknowledged: the empty server that
// stands where another one was neither votes for it nor has its entries.
func TestReplacedDiskDoesNotVote(t *testing.T) {
	t.Parallel()
	b := newBoxes(t, 3, nil)
	b.put(0, "before")
	b.same()
	b.close(0)
	b.put(1, "acknowledged") // by s2 and s3
	b.close(2)
	b.close(1)
	fresh := b.add("s2-new")
	b.all[fresh].addr = b.all[1].addr
	b.start(0, false)
	b.start(fresh, true)
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for _, i := range []int{0, fresh} {
			if b.all[i].node.Store().IsLeader() {
				t.Fatalf("%s leads without a server that has what was acknowledged", b.all[i].id)
			}
		}
	}
	b.start(2, false)
	b.put(0, "after")
	b.mustHave(0, "acknowledged")
	b.eventually("give the new server its vote", func() error {
		if p := b.peer(b.leader(), "s2-new"); !p.Voter || !p.Healthy {
			return fmt.Errorf("%+v", p)
		}
		return nil
	})
	b.mustHave(fresh, "acknowledged")
	b.quiet(1)
}

// After a power cut every server has another address, and one of them that of
// another server before.
func TestAllServersMove(t *testing.T) {
	t.Parallel()
	b := newBoxes(t, 3, nil)
	b.put(0, "before")
	b.same()
	for i := range b.all {
		b.close(i)
	}
	b.all[0].addr, b.all[1].addr, b.all[2].addr = b.all[1].addr, b.all[0].addr, ""
	for i := range b.all {
		b.listen(i)
	}
	for i := range b.all {
		if err := b.open(i, false); err != nil {
			t.Fatal(err)
		}
	}
	b.put(2, "after")
	b.mustHave(0, "before")
	b.eventually("know the addresses", func() error {
		for _, p := range b.all[b.leader()].agent.Peers() {
			for _, x := range b.all {
				if p.ID == x.id && (p.Address != x.addr || !p.Healthy || !x.node.Store().Listed()) {
					return fmt.Errorf("%+v is at %s", p, x.addr)
				}
			}
		}
		return nil
	})
	b.quiet(-1)
}
