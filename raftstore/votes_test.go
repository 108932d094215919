package raftstore

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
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

// vote asks for a vote for a candidate whose log ends with the given entry.
func (f *follower) vote(candidate string, term, lastIndex, lastTerm uint64) (bool, error) {
	request := &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate), Addr: []byte(candidate)},
		Term:      term, LastLogIndex: lastIndex, LastLogTerm: lastTerm,
		LeadershipTransfer: true, // otherwise, a follower that knows a leader refuses
	}
	var response raft.RequestVoteResponse
	err := f.leader.trans.RequestVote("a", raft.ServerAddress(f.s.Addr()), request, &response)
	return response.Granted, err
}

func TestAHalfStoredVoteElectsNoShorterLog(t *testing.T) {
	t.Parallel()
	for failingWrite := 1; failingWrite <= 3; failingWrite++ {
		store := newMemStore()
		onStore := func(cfg *Config) {
			cfg.LogStore = store
			cfg.Fatal = func(error) {}
		}
		f := newFollower(t, onStore)
		askWithShortLog := func(term uint64, want bool) {
			t.Helper()
			if granted, err := f.vote("c", term, 1, 1); err != nil || granted != want {
				t.Fatalf("write %d fails: in term %d, the vote is %t (%v), want %t", failingWrite, term, granted, err, want)
			}
		}
		askWithShortLog(2, true)
		if !f.append(3, 1, 1, 5, 3, 5) {
			t.Fatal("the leader's entries were refused")
		}
		askWithShortLog(4, false)

		store.mu.Lock()
		store.failAt, store.err = store.writes+failingWrite, errDisk
		store.mu.Unlock()
		if granted, _ := f.vote("b", 4, 5, 3); granted { // the server may stop before it answers
			t.Fatalf("write %d fails, but the vote is granted", failingWrite)
		}
		_ = f.s.Close() // it has failed

		f = newFollower(t, onStore)
		askWithShortLog(4, false)
	}
}
