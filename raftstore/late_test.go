package raftstore

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

func (f *follower) mustAppend(term, prev, prevTerm, last, entryTerm, commit uint64) {
	f.t.Helper()
	if !f.append(term, prev, prevTerm, last, entryTerm, commit) {
		f.t.Fatalf("entries %d to %d were refused", prev+1, last)
	}
}

// compact waits for an entry, and takes a snapshot of it.
func (f *follower) compact(index uint64) {
	f.t.Helper()
	if err := f.s.WaitApplied(testContext(f.t), index); err != nil {
		f.t.Fatal(err)
	}
	if err := f.s.TakeSnapshot(testContext(f.t)); err != nil {
		f.t.Fatal(err)
	}
}

func TestP2_AFollowerCommitsOnlyWhatTheCallHasChecked(t *testing.T) {
	t.Parallel()
	f := newFollower(t)
	f.mustAppend(2, 1, 1, 600, 2, 1) // the next leader has only 590 of these
	f.mustAppend(3, 10, 2, 522, 2, 595)
	if got := f.s.Stats().CommitIndex; got != 522 {
		t.Errorf("it has committed its own entries up to %d, and the leader has shown it 522", got)
	}
	f.mustAppend(3, 530, 2, 530, 2, 595)
	if got := f.s.Stats().CommitIndex; got != 530 {
		t.Errorf("after a call without entries: committed up to %d, want 530", got)
	}
}

func TestP2_ALateSnapshotKeepsTheListOfServers(t *testing.T) {
	t.Parallel()
	f := newFollower(t)
	f.install(2, 55, 2)
	grown := f.conf.Clone()
	grown.Servers = append(grown.Servers, raft.Server{ID: "d", Address: "127.0.0.1:2"})
	call := &raft.AppendEntriesRequest{RPCHeader: f.leader.header(), Term: 2, PrevLogEntry: 55, PrevLogTerm: 2,
		Entries: []*raft.Log{{Index: 56, Term: 2, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(grown)}}}
	var answer raft.AppendEntriesResponse
	if err := f.leader.trans.AppendEntries("a", raft.ServerAddress(f.s.Addr()), call, &answer); err != nil || !answer.Success {
		t.Fatalf("the new server was refused: %v", err)
	}
	for _, term := range []uint64{2, 3} { // from the same leader, and from the next
		f.install(term, 55, 2)
		if got := f.s.Peers(); len(got) != 4 {
			t.Errorf("Raft term %d: it knows %d servers, want 4", term, len(got))
		}
		if got := f.s.Stats().Term; got != term {
			t.Errorf("it is in Raft term %d, want %d", got, term)
		}
	}
}

// A leader that has missed a follower's answers sends what that follower has long compacted.
func TestP2_CallsBehindTheFollowersOwnSnapshot(t *testing.T) {
	t.Parallel()
	f := newFollower(t, func(c *Config) { c.TrailingLogs, c.segmentBytes = 10, 1024 }) // the library serves a segment's entries until it is deleted
	f.mustAppend(2, 1, 1, 80, 2, 80)
	f.mustAppend(2, 80, 2, 100, 2, 100)
	f.compact(100)
	want := append(f.sm.strings(), "101 of 2", "102 of 2")

	f.install(2, 55, 2)
	f.mustAppend(2, 55, 2, 70, 2, 100)
	f.mustAppend(2, 70, 2, 102, 2, 102)
	if err := f.s.WaitApplied(testContext(t), 102); err != nil {
		t.Fatal(err)
	}
	if got := f.sm.strings(); !slices.Equal(got, want) {
		t.Errorf("got %d entries, from %q on, want %d", len(got), got[0], len(want))
	}
}

// After a restore that never got a majority, a server has a snapshot far ahead of the next leader's log.
func TestP2_AnUncommittedSnapshotAcknowledgesNothing(t *testing.T) {
	t.Parallel()
	f := newFollower(t)
	f.install(2, restoreGap, 2)
	if f.append(3, 5, 2, 7, 3, 5) {
		t.Error("it has acknowledged entries that it doesn't have")
	}
	// Much later, the leader's log has passed the snapshot. A refusal makes it step back, until it sends its own snapshot.
	for _, call := range [][2]uint64{{restoreGap - 1, restoreGap + 3}, {restoreGap - 9, restoreGap - 5}} {
		if f.append(4, call[0], 3, call[1], 3, restoreGap+3) {
			t.Errorf("it has acknowledged entries %d to %d on top of another history", call[0]+1, call[1])
		}
	}
}

// The process dies between storing a snapshot and dropping the longer log that it contradicts.
func TestP2_AContradictedLogGoesAtTheStart(t *testing.T) {
	t.Parallel()
	var cfg Config
	f := newFollower(t, func(c *Config) { cfg = *c })
	f.mustAppend(2, 1, 1, 20, 2, 1)
	snaps, err := f.s.openSnapshots()
	if err != nil {
		t.Fatal(err)
	}
	sink, err := snaps.Create(raft.SnapshotVersionMax, 8, 3, f.conf, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := (&fsmSnapshot{s: listSnapshot{}, index: 8}).Persist(sink); err != nil {
		t.Fatal(err)
	}
	mustClose(t, sink)
	mustClose(t, f.s)

	cfg.Listener, cfg.BindAddr = nil, "127.0.0.1:0"
	if got := mustOpen(t, cfg, &list{}).Stats().LastIndex; got != 8 {
		t.Errorf("it starts with entry %d, want the snapshot's 8", got)
	}
}

// The library remembers the dropped log's last entry, and takes its Raft term for the snapshot's.
func TestP2_ASnapshotThatEndsWhereTheDroppedLogDid(t *testing.T) {
	t.Parallel()
	f := newFollower(t)
	f.mustAppend(2, 1, 1, 20, 2, 1)
	f.install(3, 20, 3)
	f.mustAppend(3, 20, 3, 22, 3, 22)
	f.holds(21, 3)
}
