package sim

import (
	"context"
	"time"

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

// unsyncedFS skips the fsyncs, which would take longer than all the rest.
type unsyncedFS struct{ journal.FS }

type unsyncedFile struct{ journal.File }

func unsynced(f journal.File, err error) (journal.File, error) { return unsyncedFile{f}, err }

func (unsyncedFile) Sync() error                              { return nil }
func (unsyncedFS) SyncDir(string) error                       { return nil }
func (f unsyncedFS) Create(path string) (journal.File, error) { return unsynced(f.FS.Create(path)) }
func (f unsyncedFS) Append(path string) (journal.File, error) { return unsynced(f.FS.Append(path)) }
func (f unsyncedFS) Update(path string) (journal.File, error) { return unsynced(f.FS.Update(path)) }
