package raftstore

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// The library's main loop handles one call at a time, and heartbeats go through it (see
// safeTransport). Installing a snapshot can keep it busy for minutes, because the state machine
// may have to fetch data first. A leader whose majority does that would step down in the middle.
// So inbound answers the heartbeats of that leader meanwhile. The answer changes no state, and it
// is true: the main loop gets no other call, so this server stays in the leader's Raft term.

var (
	errInstalling = errors.New("this server is installing a snapshot")
	errNotTaken   = errors.New("this server's Raft loop is blocked")
)

// inbound is a transport that stands between incoming calls and the library's main loop.
type inbound struct {
	Transport
	calls      chan raft.RPC
	patience   time.Duration // after which a caller has given up
	covered    *covered
	installing atomic.Bool
}

func newInbound(t Transport, patience time.Duration, c *covered) *inbound {
	return &inbound{Transport: t, calls: make(chan raft.RPC), patience: patience, covered: c}
}

// Consumer implements raft.Transport.
func (in *inbound) Consumer() <-chan raft.RPC { return in.calls }

// pass hands the calls on until the store is down.
func (in *inbound) pass(r *raft.Raft, down <-chan struct{}) {
	for {
		select {
		case call := <-in.Transport.Consumer():
			call.Command = fromVoter(call.Command, r)
			switch request := call.Command.(type) {
			case *raft.InstallSnapshotRequest:
				if !in.answerKnownSnapshot(call, request, down) {
					in.install(r, call, request.Term, down)
				}
			case *raft.AppendEntriesRequest:
				call.Command = in.safeAppend(request)
				in.deliver(call, down)
			default:
				in.deliver(call, down)
			}
		case <-down:
			return
		}
	}
}

// deliver reports whether the main loop has taken a call. A call that waits too long is refused,
// so that connections don't pile up behind a hung disk.
func (in *inbound) deliver(call raft.RPC, down <-chan struct{}) bool {
	select {
	case in.calls <- call:
		return true
	case <-time.After(in.patience):
		call.Respond(nil, errNotTaken)
	case <-down:
	}
	return false
}

// install delivers a snapshot from the leader of a Raft term, and answers all other calls until
// the main loop has finished with it.
func (in *inbound) install(r *raft.Raft, call raft.RPC, term uint64, down <-chan struct{}) {
	caller, done := call.RespChan, make(chan raft.RPCResponse, 1)
	call.RespChan = done
	in.installing.Store(true)
	defer in.installing.Store(false)
	in.deliver(call, down)
	for {
		select {
		case response := <-done:
			caller <- response
			return
		case other := <-in.Transport.Consumer():
			// A leader of another Raft term gets no success, because it would count that as proof that it still leads.
			if isHeartbeat(other.Command, term) && r.CurrentTerm() == term {
				header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
				other.Respond(&raft.AppendEntriesResponse{RPCHeader: header, Term: term, LastLog: r.LastIndex(), Success: true}, nil)
			} else {
				other.Respond(nil, errInstalling)
			}
		case <-down:
			return
		}
	}
}

// isHeartbeat reports whether a command is a heartbeat of a Raft term. Unlike other appends, a
// heartbeat says nothing about the log.
func isHeartbeat(command any, term uint64) bool {
	c, ok := command.(*raft.AppendEntriesRequest)
	return ok && c.Term == term && c.PrevLogEntry == 0 && c.PrevLogTerm == 0 && len(c.Entries) == 0 && c.LeaderCommitIndex == 0
}

// Installing reports whether this server is installing a snapshot from the leader.
func (s *Store) Installing() bool { return s.inbound.installing.Load() }
