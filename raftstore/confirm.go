package raftstore

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// The library's VerifyLeader counts each follower's next answer, even that of a non-voter, and even
// one to a call that was sent before the read began. A successor may have been elected since. So
// the store numbers its calls, and counts only voters' answers to later ones (rule P3).

// confirmations records which calls each follower has accepted.
type confirmations struct {
	sent    atomic.Uint64 // calls so far
	changed leadership    // at each answer

	mu       sync.Mutex
	accepted map[string]sentCall // the latest, by server
}

type sentCall struct{ number, term uint64 }

func (c *confirmations) record(server string, call sentCall) {
	c.mu.Lock()
	if c.accepted == nil {
		c.accepted = map[string]sentCall{}
	}
	if call.number > c.accepted[server].number && call.term >= c.accepted[server].term {
		c.accepted[server] = call
	}
	c.mu.Unlock()
	c.changed.notify()
}

// byMajority reports whether most voters have accepted a call that followed since, in its Raft term.
func (c *confirmations) byMajority(peers []Peer, self string, since sentCall) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	voters, confirmed := 0, 0
	for _, p := range peers {
		// A non-voter has no say in elections, so its answer doesn't rule out a successor.
		if p.Nonvoter {
			continue
		}
		voters++
		call := c.accepted[p.ID]
		if p.ID == self || call.term == since.term && call.number > since.number {
			confirmed++
		}
	}
	return confirmed > voters/2
}

// confirming is a transport that records the answers to heartbeats and other appends.
type confirming struct {
	Transport
	confirmed *confirmations
}

// AppendEntries implements raft.Transport.
func (t confirming) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	// The call gets its number before it is sent. If it were numbered at its answer, an old call with a slow answer would
	// confirm a read that began after it.
	call := sentCall{number: t.confirmed.sent.Add(1), term: args.Term}
	err := t.Transport.AppendEntries(id, target, args, resp)
	if err == nil && resp.Success {
		t.confirmed.record(string(id), call)
	}
	return err
}

// confirmLeader returns nil if this server still led in a Raft term at some time after the call began.
func (s *Store) confirmLeader(ctx context.Context, term uint64) error {
	since := sentCall{number: s.confirmed.sent.Load(), term: term}
	// VerifyLeader sends heartbeats at once. They must be numbered after since, or the read would wait for the next regular
	// ones.
	if err := s.await(ctx, func() error { return s.raft.VerifyLeader().Error() }); err != nil {
		return s.opError("verify leader", err)
	}
	for {
		// Take the channels before looking at the state. An answer that came between the two steps would otherwise wake
		// nobody.
		answered, deposed := s.confirmed.changed.next(), s.leadership.next()
		confirmed := s.confirmed.byMajority(s.Peers(), s.cfg.ID, since)
		if s.LeaderTerm() != term {
			return s.notLeader()
		}
		if confirmed {
			return nil
		}
		select {
		case <-answered:
		case <-deposed:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.down:
			return s.downErr()
		}
	}
}
