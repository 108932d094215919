package raftstore

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// heldAnswers is a leader's transport whose calls can be cut off while their answers are on the way.
type heldAnswers struct {
	Transport
	delay time.Duration
	cut   *atomic.Pointer[string] // only this server gets further calls; nil: all do
}

func (heldAnswers) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

func (h heldAnswers) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if only := h.cut.Load(); only != nil && *only != string(id) {
		return context.DeadlineExceeded
	}
	err := h.Transport.AppendEntries(id, to, args, resp)
	time.Sleep(h.delay)
	return err
}

// The voters may have elected another leader since their last answers left.
func TestP3_AReadNeedsFreshAnswersOfVoters(t *testing.T) {
	for name, withNonvoter := range map[string]bool{"late answers": false, "a non-voter's answers": true} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, connect func(*Config)) {
				var cut atomic.Pointer[string]
				c := newCluster(t, func(cfg *Config) {
					cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLeaseTimeout = 5*time.Second, 5*time.Second, 5*time.Second
					connect(cfg)
					cfg.Transport = heldAnswers{cfg.Transport, 300 * time.Millisecond, &cut}
				})
				time.Sleep(30 * time.Second)
				leading := c.leader()
				leader, reached := c.nodes[leading], "nobody"
				if withNonvoter {
					reached = c.peers[(leading+1)%3].ID
					if err := leader.raft.DemoteVoter(raft.ServerID(reached), 0, 0).Error(); err != nil {
						t.Fatal(err)
					}
				}
				if err := leader.VerifyRead(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(100 * time.Millisecond)
				cut.Store(&reached)
				if leader.VerifyRead(t.Context()) == nil {
					t.Error("a leader that reaches no voter gave a read point")
				}
			})
		})
	}
}
