package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/raftstore/faultfs"
)

// raftID returns the server's id in Raft. It changes with the disk, because the server has then lost its
// votes and acknowledgements.
func (s *server) raftID() string {
	if s.replaced == 0 {
		return s.id
	}
	return fmt.Sprintf("%s-%d", s.id, s.replaced)
}

// replaceDisk replaces a server by an empty one at the same address, which joins like any new server.
func (c *cluster) replaceDisk(ctx context.Context) {
	if len(c.servers) == 1 || !c.replacing.CompareAndSwap(false, true) {
		return
	}
	s := c.servers[c.rng.n(len(c.servers))]
	s.starting <- struct{}{}
	s.crash(faultfs.KeptNothing)
	old := s.wipe()
	s.copyJournal()
	<-s.starting
	c.count("disks replaced")
	c.joining.Go(func() {
		defer c.replacing.Store(false)
		c.join(s, old)
	})
	if c.pause(ctx, 0, 4*time.Second) {
		s.bringUp()
	}
}

// removeAndReadd takes a running server out of the cluster, which may be the leader. The server
// comes back with its data, and has no vote for a while.
func (c *cluster) removeAndReadd(ctx context.Context) {
	_, leader := c.leading()
	if leader == nil || len(c.servers) == 1 || !c.replacing.CompareAndSwap(false, true) {
		return
	}
	s := c.anyServer()
	c.count("servers removed")
	c.joining.Go(func() {
		defer c.replacing.Store(false)
		// No timeout: a removal that was still queued could follow the server's return.
		_ = leader.Store().RemoveServer(context.Background(), s.raftID())
		c.pause(ctx, 0, 10*time.Second)
		if _, leader := c.leading(); leader != nil {
			_ = leader.Store().AddNonvoter(ctx, s.raftID(), s.id) // or join does
		}
		c.pause(ctx, 0, 20*time.Second)
		c.join(s, "")
	})
}

// wipe gives a server that is down an empty disk and a new id, and returns the old id.
func (s *server) wipe() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.raftID()
	s.replaced++
	s.disk = faultfs.New()
	s.disk.StrictNames = true
	s.meta = faultfs.NewMeta(s.disk)
	s.flipped, s.hurt, s.ran = nil, false, false
	return old
}

// join acts for the leader when a server is replaced: it removes the old one, and gives the new one a vote
// once it has caught up. It retries each step, since the leader may change.
func (c *cluster) join(s *server, old string) {
	id := s.raftID()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	for c.pause(ctx, 100*time.Millisecond, time.Second) {
		for _, other := range c.servers {
			n, _ := other.live()
			if n == nil || !n.Store().IsLeader() {
				continue
			}
			tctx, cancel := context.WithTimeout(ctx, 10*time.Second)
			done := c.joinStep(tctx, s, n.Store(), old, id)
			cancel()
			if done {
				return
			}
		}
	}
	c.tb.Errorf("%s: got no vote in 20 minutes", id)
}

// joinStep makes the next change of the configuration. true: none is left.
func (c *cluster) joinStep(ctx context.Context, s *server, leader *raftstore.Store, old, id string) bool {
	if leader.VerifyRead(ctx) != nil {
		return false
	}
	var self *raftstore.Peer
	for _, p := range leader.Peers() {
		switch p.ID {
		case old:
			_ = leader.RemoveServer(ctx, old) // or the next round does
			return false
		case id:
			self = &p
		}
	}
	if self == nil {
		_ = leader.AddNonvoter(ctx, id, s.id)
		return false
	}
	if n, _ := s.live(); self.Nonvoter && (n == nil || n.Store().Stats().LastIndex+10 <= leader.Stats().LastIndex) {
		return false
	}
	// The vote is requested again even if the leader shows it: the change may be only on the leader's disk,
	// which may be the next one lost.
	return leader.AddVoter(ctx, id, s.id) == nil
}
