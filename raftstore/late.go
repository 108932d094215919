package raftstore

import (
	"io"

	"github.com/hashicorp/raft"
)

// A call can arrive late or twice, and a leader whose answers were lost sends what its follower
// already has. The library (v1.7.3 and v1.8.0) takes such calls for news. The rule here is that a
// call never takes a follower back, and never commits more than it has checked (rule P2).

// safeAppend returns a copy of a call that the library can't misread. It copies because
// in-memory transports share the call.
func (in *inbound) safeAppend(call *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	safe := *call
	// The library commits up to the end of its own log, which may be an old leader's.
	checked := call.PrevLogEntry + uint64(len(call.Entries))
	safe.LeaderCommitIndex = min(call.LeaderCommitIndex, checked)

	in.skipSnapshotted(&safe, call.LeaderCommitIndex)

	// It would compare the snapshot's last entry with the dropped log's, and refuse the call for ever.
	if in.covered.replacesLastEntry(safe.PrevLogEntry, safe.PrevLogTerm) {
		safe.PrevLogEntry, safe.PrevLogTerm = 0, 0 // which it doesn't check
	}
	return &safe
}

// skipSnapshotted lets a call begin at the snapshot's end. The library refuses one that begins
// inside its snapshot, where the log may be gone, although committed entries are the same everywhere.
func (in *inbound) skipSnapshotted(call *raft.AppendEntriesRequest, committed uint64) {
	index, term := in.covered.end()
	if call.PrevLogEntry >= index || index > committed {
		return
	}
	known := min(index-call.PrevLogEntry, uint64(len(call.Entries)))
	knownTerm := call.PrevLogTerm
	if known > 0 {
		knownTerm = call.Entries[known-1].Term
	}
	// A later Raft term inside the snapshot shows that the snapshot is of a Restore that was never committed.
	if knownTerm <= term {
		call.PrevLogEntry, call.PrevLogTerm, call.Entries = index, term, call.Entries[known:]
	}
}

// answerKnownSnapshot confirms a snapshot whose last entry this server has already, and reports
// whether it has answered the call. The library would install it: it would drop the log after
// the snapshot, and go back to the snapshot's state and list of servers.
func (in *inbound) answerKnownSnapshot(call raft.RPC, snapshot *raft.InstallSnapshotRequest, down <-chan struct{}) bool {
	// An append without entries has the main loop check the Raft term and the log, after all earlier calls.
	probe := &raft.AppendEntriesRequest{RPCHeader: snapshot.RPCHeader, Term: snapshot.Term, PrevLogEntry: snapshot.LastLogIndex, PrevLogTerm: snapshot.LastLogTerm}
	answers := make(chan raft.RPCResponse, 1)
	in.deliver(raft.RPC{Command: probe, RespChan: answers}, down)
	var answer raft.RPCResponse
	select {
	case answer = <-answers:
	case <-down:
		return true
	}
	probed, ok := answer.Response.(*raft.AppendEntriesResponse)
	if !ok {
		go skipSnapshot(call, nil, answer.Error)
		return true
	}
	known := probed.Success || in.covered.reaches(snapshot.LastLogIndex, snapshot.LastLogTerm)
	if !known || probed.Term != snapshot.Term {
		return false
	}
	go skipSnapshot(call, &raft.InstallSnapshotResponse{RPCHeader: probed.RPCHeader, Term: probed.Term, Success: true}, nil)
	return true
}

// skipSnapshot answers a call after reading its snapshot, which stands before the connection's next call.
// It needs its own goroutine, or the leader's heartbeats would wait until a large snapshot has been read.
func skipSnapshot(call raft.RPC, response any, err error) {
	_, _ = io.Copy(io.Discard, call.Reader) // a broken connection fails the answer too
	call.Respond(response, err)
}
