package sim

import (
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/joulecloud/joule/raftstore"
)

// acks holds each server to what it has told the others. Clients notice a broken promise only if
// several faults coincide, while this check needs one.
type acks struct {
	tb testing.TB

	mu      sync.Mutex
	servers map[raft.ServerID]*promises
	leaders map[uint64]string // by Raft term
}

// promises are what one server has answered.
type promises struct {
	term      uint64            // it follows no earlier leader
	votes     map[uint64]string // by Raft term
	entry     uint64            // it has the log up to here
	entryTerm uint64            // of the leader to which it has promised entry
}

func newAcks(tb testing.TB) *acks {
	return &acks{tb: tb, servers: map[raft.ServerID]*promises{}, leaders: map[uint64]string{}}
}

// of returns a server's promises; a.mu is held.
func (a *acks) of(id raft.ServerID) *promises {
	if a.servers[id] == nil {
		a.servers[id] = &promises{votes: map[uint64]string{}}
	}
	return a.servers[id]
}

// calling is told of a call before the server gets it.
func (a *acks) calling(id raft.ServerID, command any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.of(id)
	switch call := command.(type) {
	case *raft.AppendEntriesRequest:
		if other, ok := a.leaders[call.Term]; ok && other != string(call.ID) {
			a.tb.Errorf("%s and %s both lead in Raft term %d", other, call.ID, call.Term)
		}
		a.leaders[call.Term] = string(call.ID)
		if len(call.Entries) > 0 {
			p.mayReplaceAfter(call.PrevLogEntry, call.Term)
		}
	case *raft.InstallSnapshotRequest:
		p.mayReplaceAfter(call.LastLogIndex, call.Term)
	}
}

// mayReplaceAfter releases a server from the entries that a later leader may replace.
func (p *promises) mayReplaceAfter(index, term uint64) {
	if term > p.entryTerm {
		p.entry = min(p.entry, index)
	}
}

// answered is told of each answer, and reports whether it promises something new.
func (a *acks) answered(id raft.ServerID, command, response any) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.of(id)
	switch call := command.(type) {
	case *raft.AppendEntriesRequest:
		if r, ok := response.(*raft.AppendEntriesResponse); ok && r.Success {
			return p.accept(call.PrevLogEntry+uint64(len(call.Entries)), call.Term)
		}
	case *raft.InstallSnapshotRequest:
		if r, ok := response.(*raft.InstallSnapshotResponse); ok && r.Success {
			return p.accept(call.LastLogIndex, call.Term)
		}
	case *raft.RequestVoteRequest:
		if r, ok := response.(*raft.RequestVoteResponse); ok && r.Granted {
			if other, ok := p.votes[call.Term]; ok && other != string(call.Addr) {
				a.tb.Errorf("%s has voted for %s and %s in Raft term %d", id, other, call.Addr, call.Term)
			}
			p.votes[call.Term] = string(call.Addr)
			p.term = max(p.term, call.Term)
			return true
		}
	}
	return false
}

// accept notes that a server follows a leader and has its log up to an entry. It reports whether that is news.
func (p *promises) accept(entry, term uint64) bool {
	news := term > p.term
	p.term = max(p.term, term)
	if entry > 0 && (term > p.entryTerm || term == p.entryTerm && entry > p.entry) {
		p.entry, p.entryTerm = entry, term
		return true
	}
	return news
}

// started checks a server that has just read its disk.
func (a *acks) started(id string, has raftstore.Stats) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.of(raft.ServerID(id))
	if has.LastIndex < p.entry {
		a.tb.Errorf("%s has acknowledged entry %d, and starts with a log that ends at %d", id, p.entry, has.LastIndex)
	}
	if has.Term < p.term {
		a.tb.Errorf("%s has answered in Raft term %d, and starts in term %d", id, p.term, has.Term)
	}
}
