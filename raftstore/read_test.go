package raftstore

import (
	"context"
	"testing"
	"time"
)

// A leader that the others don't answer gives no read point, even while its
// lease lasts: it may have been paused for longer than it knows.
func TestReadAsksAMajority(t *testing.T) { inVirtualTime(t, testReadAsksAMajority) }

func testReadAsksAMajority(t *testing.T, connect func(*Config)) {
	c := newCluster(t, func(cfg *Config) {
		// Long enough that a read falls within the lease.
		cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLeaseTimeout = time.Second, time.Second, time.Second
		connect(cfg)
	})
	leader := c.leader() // it has given a read point
	c.stop((leader + 1) % 3)
	c.stop((leader + 2) % 3)
	var err error
	for range 3 { // answers to what was sent before may still come
		short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		err = c.nodes[leader].VerifyRead(short)
		cancel()
	}
	if err == nil {
		t.Error("a leader that nobody answers gave a read point")
	}
	if !c.nodes[leader].IsLeader() {
		t.Error("the lease ended before the last read")
	}
}
