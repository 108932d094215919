package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// ErrHistory is returned for a restore into a cluster that has a history.
var ErrHistory = errors.New("this cluster has a history already: a backup goes into a new one, unless only Nomad's state is to be restored (--only-nomad)")

// ErrRestoring is returned for commands while a backup is being restored.
var ErrRestoring = errors.New("a backup is being restored")

// RestoreBackup brings a backup, which was verified, into a cluster that has no
// history yet. This server must lead. The others get the state from it as they
// would any snapshot. That state includes a StartRecovery, so
// no other command can come before it. Once it has begun, it goes on even if ctx ends. A failure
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
	// The flag keeps new commands out, but earlier ones may still be under way. The barrier applies them, so that the next
	// check sees them. Otherwise the backup's blocks could be mixed with another history.
	if err := n.store.Barrier(ctx); err != nil {
		return 0, err
	}
	if last, _ := n.machine.journal.Last(); last > 0 {
		return 0, fmt.Errorf("its last block is %d: %w", last, ErrHistory)
	}
	if n.peers != nil {
		if old := n.peers.Stopped(uint32(ledger.KindStartRecovery)); old != "" {
			return 0, fmt.Errorf("%w: %s is not", ErrOldServer, old)
		}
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

// unpackBackup appends a backup's blocks to the journal, and after them one that starts the
// recovery. It writes the snapshot that follows from them to state.
func (n *Node) unpackBackup(path string, state io.Writer) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	m := &machine{journal: n.machine.journal, fatal: func(error) {}, log: n.log, closing: n.closing, clock: new(clock), pools: newPoolNews()}
	_, err = backup.Read(f, backup.Handler{
		State: func(r io.Reader) (err error) {
			m.ledger, _, err = wire.ReadSnapshot(r)
			return err
		},
		Block: m.journal.AppendCopy,
	})
	if err != nil {
		return err
	}
	m.block, m.digest = m.journal.Last()
	start := &ledger.StartRecovery{Server: n.name, Backup: true, Since: m.ledger.Now(), At: ledger.Time(n.clock.wall().UnixMilli())}
	batch := wire.AppendCommandBatch(nil, &wire.CommandBatch{Time: start.Since, Envelopes: []ledger.Envelope{{Key: rand.Text(), Command: start}}})
	results, ok := m.Apply(n.store.AppliedIndex(), batch).([]ledger.Result)
	if !ok {
		return m.failed
	}
	if err := results[0].Err(); err != nil {
		return fmt.Errorf("start the recovery: %w", err)
	}
	// The backup's blocks must be on disk before the snapshot that covers them. They are in no Raft log, so after a power
	// cut nothing could replay them.
	if err := n.machine.syncJournal(); err != nil {
		return err
	}
	return wire.WriteSnapshot(state, m.ledger, snapshotExtra(m.block, m.digest))
}

// replicateState makes the snapshot that was just written to a file the cluster's state. It
// returns when a majority has it, which takes as long as they need to fetch the journal.
// The caller can't cancel it: this server's journal already has the backup's blocks, and would be left with a history that
// the cluster lacks.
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
