package raftstore

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A leader sends heartbeats from goroutines that never touch its disk. So a leader whose disk
// hangs commits nothing, and still keeps the others from electing a new one. The store times its
// writes, and HandOver lets such a leader step aside without writing anything.

// writeTimer times writes that are made one after the other.
type writeTimer struct {
	mu        sync.Mutex
	began     time.Time // of the write in progress; zero: there is none
	slowSince time.Time // the first of an unbroken run of slow writes; zero: the last one was quick
}

// slowWrite is the duration from which writes in a row count as one stall.
const slowWrite = time.Second

func (t *writeTimer) begin(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.began = now
}

func (t *writeTimer) end(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.began.IsZero():
	case now.Sub(t.began) < slowWrite:
		t.slowSince = time.Time{}
	case t.slowSince.IsZero():
		t.slowSince = t.began
	}
	t.began = time.Time{}
}

// stalled returns for how long writes have been slow, or 0 unless a slow one is in progress.
func (t *writeTimer) stalled(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.began.IsZero(), now.Sub(t.began) < slowWrite:
		return 0
	case t.slowSince.IsZero():
		return now.Sub(t.began)
	}
	return now.Sub(t.slowSince)
}

// DiskStalled returns for how long the log or the state machine has been waiting for the disk. It
// returns 0 below Config.StallAfter.
func (s *Store) DiskStalled() time.Duration {
	now := time.Now()
	stalled := max(s.logs.timer.stalled(now), s.fsm.timer.stalled(now))
	if stalled < s.cfg.StallAfter {
		return 0
	}
	return stalled
}

// HandOver asks a voter to start an election at once. It is for a leader whose disk has stalled:
// until the disk answers again, this server doesn't count as the leader, and its proposals in
// flight fail with ErrLeadershipLost. The voter wins only if its log is as long as a majority's.
func (s *Store) HandOver(ctx context.Context, to Peer) error {
	term := s.raft.CurrentTerm()
	if s.raft.State() != raft.Leader {
		return s.notLeader()
	}
	// The library's LeadershipTransfer goes through its main loop, which may be waiting for the disk. So the request is sent
	// directly.
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(s.cfg.ID), Addr: []byte(s.addr)}
	sent := make(chan error, 1)
	go func() {
		sent <- s.inbound.TimeoutNow(raft.ServerID(to.ID), raft.ServerAddress(to.Addr), &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{})
	}()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-sent:
		if err != nil {
			return fmt.Errorf("hand over to %q: %w", to.ID, err)
		}
	}
	// Step aside only once the voter has the request. Otherwise no server would lead, while this one's heartbeats still
	// prevent an election.
	s.handedOver.Store(term)
	s.abandoned.notify()
	s.leadership.notify()
	return nil
}

// steppedAside reports whether this server has handed its Raft term over, and the library can't
// have noticed the election yet.
func (s *Store) steppedAside() bool {
	term := s.handedOver.Load()
	return term != 0 && term == s.raft.CurrentTerm() && s.DiskStalled() > 0
}
