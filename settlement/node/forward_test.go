package node

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// scriptedLeader answers forwarded commands with one error after another, and repeats the last.
type scriptedLeader struct {
	olderPeers
	answers []error // nil: the ledger's answer
	code    ledger.Code
}

func (l *scriptedLeader) Propose(ctx context.Context, _ string, _ []byte) ([]byte, error) {
	err := l.answers[0]
	if len(l.answers) > 1 {
		l.answers = l.answers[1:]
	}
	if errors.Is(err, context.DeadlineExceeded) {
		<-ctx.Done()
	}
	if err == nil {
		return wire.AppendResults(nil, []ledger.Result{{Code: l.code}}), nil
	}
	return nil, err
}

// openFollower returns a node that has heard from a leader.
func openFollower(t *testing.T, leader Peers) *Node {
	addr, own := raft.NewInmemTransport("a")
	_, other := raft.NewInmemTransport("b")
	other.Connect(addr, own)
	rc := raftstore.Default()
	rc.ID, rc.Transport, rc.Bootstrap = "a", own, []raftstore.Peer{{ID: "a", Addr: "a"}, {ID: "b", Addr: "b"}}
	rc.HeartbeatTimeout, rc.ElectionTimeout, rc.LeaderLeaseTimeout = time.Hour, time.Hour, time.Hour
	rc.Fatal = func(err error) { t.Error(err) }
	n, err := Open(Config{Raft: rc, DataDir: t.TempDir(), Peers: leader}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("b"), Addr: []byte("b")}
	if err := other.AppendEntries("a", addr, &raft.AppendEntriesRequest{RPCHeader: header, Term: 2}, &raft.AppendEntriesResponse{}); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestP4_AnUnknownOutcomeStaysUnknown(t *testing.T) {
	lost := errors.New("the connection broke")
	for name, c := range map[string]struct {
		answers []error
		unknown bool
	}{
		"nobody leads":               {[]error{&NotLeaderError{}}, false},
		"the queue is full":          {[]error{ErrBusy}, false},
		"lost, then nobody leads":    {[]error{lost, &NotLeaderError{}}, true},
		"lost, then a full queue":    {[]error{lost, ErrBusy}, true},
		"lost, then an older leader": {[]error{lost, ErrNotUnderstood}, true},
		"lost, then a restore":       {[]error{lost, ErrRestoring}, true},
		"the leader never answers":   {[]error{context.DeadlineExceeded}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := openFollower(t, &scriptedLeader{answers: c.answers})
				_, err := n.Submit(t.Context(), ledger.Envelope{Key: "k", Command: &ledger.CreateSupplier{Name: "lab"}})
				if errors.Is(err, ErrUnknownOutcome) != c.unknown || notProposed(err) == c.unknown || errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("got %v; want an unknown outcome: %t", err, c.unknown)
				}
			})
		})
	}
}

func TestP4_TheLedgersRefusalSettlesNoEarlierAttempt(t *testing.T) {
	lost := errors.New("the connection broke")
	for name, c := range map[string]struct {
		leader  *scriptedLeader
		unknown bool
	}{
		"refused at once":                  {&scriptedLeader{answers: []error{nil}, code: ledger.CodeInsufficient}, false},
		"nobody leads, then refused":       {&scriptedLeader{answers: []error{&NotLeaderError{}, nil}, code: ledger.CodeInsufficient}, false},
		"lost, then done":                  {&scriptedLeader{answers: []error{lost, nil}, code: ledger.CodeOK}, false},
		"lost, then it waits for approval": {&scriptedLeader{answers: []error{lost, nil}, code: ledger.CodeWaiting}, false},
		"lost, then too little money":      {&scriptedLeader{answers: []error{lost, nil}, code: ledger.CodeInsufficient}, true},
		"lost, then not found":             {&scriptedLeader{answers: []error{lost, nil}, code: ledger.CodeNotFound}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				result, err := openFollower(t, c.leader).Submit(t.Context(), ledger.Envelope{Key: "k", Command: &ledger.CreateSupplier{Name: "lab"}})
				if errors.Is(err, ErrUnknownOutcome) != c.unknown || !c.unknown && (err != nil || result.Code != c.leader.code) {
					t.Errorf("got %+v, %v; want an unknown outcome: %t", result, err, c.unknown)
				}
			})
		})
	}
}
