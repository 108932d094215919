package cluster_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

// A leader that applies nothing stops and says so, though it still has its
// followers: once it is gone another leads, and what waited for it happens. One
// that is merely idle goes on, as do followers.
func TestStuckLeaderStops(t *testing.T) { inVirtualTime(t, stuckLeaderStops) }

func stuckLeaderStops(t *testing.T) {
	b, hang := newHangingBoxes(t, func(c *cluster.Config, n *node.Config) {
		c.StuckAfter, n.Raft.StallAfter = 3*time.Second, time.Hour
	})
	b.put(0, "a")
	stuck := b.leader()
	before := b.all[stuck].node.Store().AppliedIndex()
	b.eventually("an idle leader's probe", func() error {
		if b.all[stuck].node.Store().AppliedIndex() > before {
			return nil
		}
		return node.ErrBusy
	})
	b.quiet(-1)

	// The leader is kept from handing over, as it would be without a majority of working disks.
	release := hang(stuck)
	waits := make(chan error, 1)
	other := (stuck + 1) % 3
	go func() {
		for { // as a client does: the same key until the outcome is known
			res, err := b.all[other].node.Submit(t.Context(), ledger.Envelope{Key: "k", Command: &ledger.CreateSupplier{Name: "waits"}})
			if err == nil || t.Context().Err() != nil {
				if err == nil {
					err = res.Err()
				}
				waits <- err
				return
			}
		}
	}()
	if err := b.told(stuck); !strings.Contains(err.Error(), "leads but has applied nothing") || !strings.Contains(err.Error(), "a restart lets another server lead") {
		t.Errorf("got %v", err)
	}
	release()
	b.close(stuck)
	if err := <-waits; err != nil {
		t.Errorf("what waited for it: %v", err)
	}
	b.mustHave(other, "waits")
	b.quiet(stuck)
}

// A reader that never ends holds the ledger's lock, for which virtual time would stand still. A
// single server stays the leader however slow the machine is.
func TestLeaderStuckBehindAReaderStops(t *testing.T) {
	t.Parallel()
	b := newBoxes(t, 1, func(c *cluster.Config, n *node.Config) { c.StuckAfter, n.Raft.StallAfter = 3*time.Second, time.Hour })
	b.put(0, "a")
	var waits sync.WaitGroup
	defer waits.Wait()
	err := b.all[0].node.ReadHere(func(*ledger.Ledger) {
		waits.Go(func() { b.put(0, "waits") })
		if err := b.told(0); !strings.Contains(err.Error(), "leads but has applied nothing") {
			t.Errorf("got %v", err)
		}
	})
	if err != nil {
		t.Error(err)
	}
}
