package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/daemon"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/node"
)

// soakPeers hands a server the leader's history, and forwards nothing.
type soakPeers struct{ s *soak }

func (soakPeers) Propose(context.Context, string, []byte) ([]byte, error) {
	return nil, &node.NotLeaderError{}
}

func (soakPeers) ReadIndex(context.Context, string, bool) (uint64, error) {
	return 0, &node.NotLeaderError{}
}

func (soakPeers) Stopped(uint32) string    { return "" }
func (soakPeers) AllApply(uint32) bool     { return true }
func (soakPeers) Clock() (time.Time, bool) { return time.Now(), true }

func (p soakPeers) Archived(_ context.Context, first uint64) (*journal.Archived, error) {
	_, n := p.s.leader()
	return n.Journal().ArchivedAt(first)
}

func (p soakPeers) Blocks(_ context.Context, from, to uint64, take func([]byte) error) error {
	_, n := p.s.leader()
	for encoded, err := range n.Journal().Encoded(from) {
		if err == nil {
			err = take(encoded)
		}
		if err != nil || from == to {
			return err
		}
		from++
	}
	return nil
}

// verifyReceipts waits until a notary has caught up, and verifies some of its documents.
func verifyReceipts(ctx context.Context, notary *daemon.Notary, names ...string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	answer, err := notary.Receipts(ctx, names...)
	if err != nil {
		return err
	}
	if len(answer.Missing) > 0 {
		return fmt.Errorf("receipts are missing: %v", answer.Missing)
	}
	policy, err := receipt.ParsePolicy([]byte(answer.Log.Policy))
	if err != nil {
		return err
	}
	_, err = receipt.Verify(receipt.Assemble(nil, answer.Items, answer.Log.Checkpoint), policy)
	return err
}

// unsyncedFS skips the fsyncs, which would take longer than all the rest.
type unsyncedFS struct{ journal.FS }

type unsyncedFile struct{ journal.File }

func unsynced(f journal.File, err error) (journal.File, error) { return unsyncedFile{f}, err }

func (unsyncedFile) Sync() error                              { return nil }
func (unsyncedFS) SyncDir(string) error                       { return nil }
func (f unsyncedFS) Create(path string) (journal.File, error) { return unsynced(f.FS.Create(path)) }
func (f unsyncedFS) Append(path string) (journal.File, error) { return unsynced(f.FS.Append(path)) }
func (f unsyncedFS) Update(path string) (journal.File, error) { return unsynced(f.FS.Update(path)) }
