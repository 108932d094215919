package raftstore

import (
	"testing"
	"time"
)

// One server is replaced while another one is away, and then a third one is lost.
// The new one and the one that was away are a majority, so they must find a leader,
// though the latter has yet to hear that the new one has a vote.
func TestVoteOfOneThatMissedAChange(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		knows bool // the one that was away knows the new one, as a server without a vote
	}{
		{name: "it knows the new one without a vote", knows: true},
		{name: "it does not know the new one"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, connect func(*Config)) { testMissedChange(t, connect, tt.knows) })
		})
	}
}

func testMissedChange(t *testing.T, connect func(*Config), knows bool) {
	c := newCluster(t, connect)
	lost := c.leader()
	leader, away, old := c.nodes[lost], (lost+1)%3, (lost+2)%3
	c.converge(c.propose("start"))

	cfg := testConfig(t, "s4", t.TempDir())
	cfg.BindAddr = reserveAddr(t)
	cfg.Bootstrap = nil
	cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLeaseTimeout = 300*time.Millisecond, 300*time.Millisecond, 200*time.Millisecond
	connect(&cfg)
	sm := &list{}
	s4 := mustOpen(t, cfg, sm)
	ctx := testContext(t)
	if !knows {
		c.stop(away)
	}
	if err := leader.AddNonvoter(ctx, "s4", s4.Addr()); err != nil {
		t.Fatal(err)
	}
	index := mustPropose(t, leader, "caught up")
	if err := s4.WaitApplied(ctx, index); err != nil {
		t.Fatal(err)
	}
	if knows {
		c.converge(index)
		c.stop(away)
	}
	if err := leader.AddVoter(ctx, "s4", s4.Addr()); err != nil {
		t.Fatal(err)
	}
	if err := leader.RemoveServer(ctx, c.peers[old].ID); err != nil {
		t.Fatal(err)
	}
	if err := s4.WaitApplied(ctx, mustPropose(t, leader, "replaced")); err != nil {
		t.Fatal(err)
	}
	c.stop(old)
	c.stop(lost)
	c.start(away, nil)
	c.peers, c.sms, c.nodes = append(c.peers, Peer{ID: "s4", Addr: s4.Addr()}), append(c.sms, sm), append(c.nodes, s4)
	c.converge(c.propose("after"))
}
