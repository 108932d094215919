package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/backup"
)

// ErrHistory is returned for a restore into a cluster that has a history.
var ErrHistory = errors.New("this cluster has a history already: a backup goes into a new one")

// ErrRestoring is returned for commands while a backup is being restored.
var ErrRestoring = errors.New("a backup is being restored")

// RestoreBackup brings a backup, which was verified, into a cluster that has no
// history yet. This server must lead. The others get the state from it as they
// would any snapshot. Once it has begun, it goes on even if ctx ends. A failure
// half-way leaves this server with a history that the cluster does not have: it
// stops then, and its data must be moved away.
func (n *Node) RestoreBackup(ctx context.Context, path string) (index uint64, err error) {
	if !n.restoring.CompareAndSwap(false, true) {
		return 0, ErrRestoring
	}
	defer n.restoring.Store(false)
	if block, _ := n.Position(); block > 0 {
		return 0, fmt.Errorf("its last block is %d: %w", block, ErrHistory)
	}
	// What is under way is applied after this.
	if err := n.store.Barrier(ctx); err != nil {
		return 0, err
	}
	if last, _ := n.machine.journal.Last(); last > 0 {
		return 0, fmt.Errorf("its last block is %d: %w", last, ErrHistory)
	}
	state, err := os.CreateTemp(filepath.Dir(path), "state-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, state.Close(), os.Remove(state.Name())) }()
	err = n.unpackBackup(path, state)
	if err == nil {
		index, err = n.replicateState(state)
	}
	if err != nil {
		err = fmt.Errorf("restore backup: %w", err)
		if last, _ := n.machine.journal.Last(); last > 0 && n.closing.Err() == nil {
			n.machine.fatal(fmt.Errorf("%w; move this server's data_dir away before it starts again", err))
		}
		return 0, err
	}
	return index, nil
}

// unpackBackup appends a backup's blocks to the journal, and writes the snapshot that follows from
// them to state.
func (n *Node) unpackBackup(path string, state io.Writer) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	_, err = backup.Read(f, backup.Handler{
		State: func(r io.Reader) error { _, err := io.Copy(state, r); return err },
		Block: n.machine.journal.AppendCopy,
	})
	if err != nil {
		return err
	}
	return n.machine.syncJournal()
}

// replicateState makes the snapshot that was just written to a file the cluster's state. It
// returns when a majority has it, which takes as long as they need to fetch the journal.
func (n *Node) replicateState(state *os.File) (index uint64, err error) {
	size, err := state.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	index, err = n.store.Restore(n.closing, io.NewSectionReader(state, 0, size), size)
	for errors.Is(err, raftstore.ErrBusy) { // a server is joining
		<-time.After(readPause)
		index, err = n.store.Restore(n.closing, io.NewSectionReader(state, 0, size), size)
	}
	if index == 0 || !errors.Is(err, raftstore.ErrLeadershipLost) || n.peers == nil {
		return index, err
	}
	// This server has the state, and goes on serving the journal. The next leader decides.
	for {
		reached, err := n.askIndex(true)
		switch {
		case err == nil && reached >= index:
			return index, nil
		case err == nil:
			return 0, errors.New("the other servers have elected a leader that doesn't have the backup")
		}
		select {
		case <-n.closing.Done():
			return 0, ErrShutdown
		case <-time.After(readPause):
		}
	}
}
