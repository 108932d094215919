package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

// hangingLog is a log whose appends wait until hung is closed. Virtual time would stand still for a mutex.
type hangingLog struct {
	raftstore.LogStore
	hung atomic.Pointer[chan struct{}]
}

func (h *hangingLog) StoreLogs(logs []*raft.Log) error {
	if hung := h.hung.Load(); hung != nil {
		<-*hung
	}
	return h.LogStore.StoreLogs(logs)
}

// newHangingBoxes starts three servers. hang blocks one's log until the returned function is called.
func newHangingBoxes(t *testing.T, change func(*cluster.Config, *node.Config)) (b *boxes, hang func(i int) (release func())) {
	var logs sync.Map
	b = newBoxes(t, 3, func(c *cluster.Config, n *node.Config) {
		log := &hangingLog{LogStore: n.Raft.LogStore}
		logs.Store(c.ID, log)
		n.Raft.LogStore, n.Raft.StallAfter = log, time.Second
		if change != nil {
			change(c, n)
		}
	})
	b.put(0, "before")
	return b, func(i int) func() {
		log, _ := logs.Load(b.all[i].id)
		hung := make(chan struct{})
		log.(*hangingLog).hung.Store(&hung)
		release := sync.OnceFunc(func() { close(hung) })
		t.Cleanup(release)
		return release
	}
}

func (b *boxes) namesDisk(at, hung int) {
	b.t.Helper()
	b.eventually("name the disk", func() error {
		if p := b.peer(at, b.all[hung].id); p.Healthy || p.DiskStalled == 0 || !strings.Contains(p.Problem, "disk") {
			return fmt.Errorf("%s sees %+v", b.all[at].id, p)
		}
		return nil
	})
}

func TestLeaderWithHungDiskHandsOver(t *testing.T) { inVirtualTime(t, leaderWithHungDiskHandsOver) }

func leaderWithHungDiskHandsOver(t *testing.T) {
	b, hang := newHangingBoxes(t, nil)
	hung := b.leader()
	other := (hung + 1) % 3
	release := hang(hung)

	// One call is enough: it is on its way to the hung leader, and is carried on to the next.
	res, err := b.all[other].node.Submit(t.Context(), ledger.Envelope{Key: "k", Command: &ledger.CreateSupplier{Name: "meanwhile"}})
	if err != nil || res.Err() != nil {
		t.Fatalf("a command while the leader's disk hangs: %v, %v", err, res.Err())
	}
	b.namesDisk(other, hung)
	b.namesDisk(hung, hung)
	if b.all[hung].node.Store().IsLeader() {
		t.Error("the hung server still takes itself for the leader")
	}
	var notLeader *node.NotLeaderError
	err = b.all[hung].node.Read(node.WithConsistency(context.Background(), node.Leader), func(*ledger.Ledger) error { return nil })
	if !errors.As(err, &notLeader) {
		t.Errorf("a read from the hung server: got %v, want a refusal", err)
	}

	release()
	b.eventually("catch up", func() error { return b.has(hung, "meanwhile") })
	b.put(hung, "after")
	b.same()
	b.quiet(-1)
}

// With a follower's disk hung too, no other server could commit anything.
func TestNoHandOverWithoutAMajorityOfDisks(t *testing.T) {
	inVirtualTime(t, noHandOverWithoutAMajorityOfDisks)
}

func noHandOverWithoutAMajorityOfDisks(t *testing.T) {
	b, hang := newHangingBoxes(t, nil)
	leader := b.leader()
	follower, healthy := (leader+1)%3, (leader+2)%3
	releaseFollower := hang(follower)
	b.put(healthy, "one-hangs")
	b.namesDisk(healthy, follower)

	term := b.all[healthy].node.Store().Stats().Term
	releaseLeader := hang(leader)
	var put sync.WaitGroup
	put.Go(func() { b.put(healthy, "two-hang") })
	b.namesDisk(healthy, leader)
	if got := b.all[healthy].node.Store().Stats().Term; got != term {
		t.Errorf("the Raft term went from %d to %d", term, got)
	}
	releaseLeader()
	releaseFollower()
	put.Wait()
	b.same()
	b.quiet(-1)
}
