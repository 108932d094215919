package node

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
)

// History says how a server stores its journal.
type History struct {
	Archive journal.Archive // nil: all stays on this disk
	Keep    time.Duration   // how long history stays before it moves there; 0: for ever

	SegmentBytes int64         // of a journal file; 0: 64 MiB
	PackEvery    time.Duration // 0: a minute
}

// probeEvery is how often a server checks that the archive still has its files.
const probeEvery = 24 * time.Hour

func (c *Config) journalDir() string { return filepath.Join(c.DataDir, "journal") }

func (c *Config) journalOptions() journal.Options {
	return journal.Options{FS: c.JournalFS, SegmentBytes: c.History.SegmentBytes, Archive: c.History.Archive}
}

// runPack compresses the journal's full files and moves old ones to the archive. A failure loses
// nothing, so the server goes on and tries again.
func (n *Node) runPack(ctx context.Context, every time.Duration, h History) {
	var probed time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(every):
		}
		compressErr := n.machine.journal.Compress(ctx)
		var probeErr error
		if time.Since(probed) >= probeEvery {
			probeErr = n.machine.journal.ProbeArchive(ctx)
			if probeErr == nil {
				probed = time.Now()
			}
		}
		moveErr := n.moveToArchive(ctx, h, probeErr == nil)
		err := errors.Join(compressErr, probeErr, moveErr)
		n.packErr.Store(&err)
		if err != nil && ctx.Err() == nil {
			n.log.LogAttrs(ctx, slog.LevelError, "storing old history fails", slog.Any("error", err))
		}
	}
}

// moveToArchive also lets a directory mark itself, long before the first file is due. That needs it to be
// whole, or the mark could land in a bare mount point.
func (n *Node) moveToArchive(ctx context.Context, h History, whole bool) error {
	if h.Keep == 0 {
		return nil
	}
	if dir, ok := h.Archive.(interface{ Check() error }); ok && whole {
		if err := dir.Check(); err != nil {
			return err
		}
	}
	before := n.Status().LedgerTime - ledger.Time(h.Keep.Milliseconds())
	moved, err := n.machine.journal.MoveToArchive(ctx, before)
	if moved > 0 {
		n.log.LogAttrs(ctx, slog.LevelInfo, "moved old history to the archive", slog.Int("files", moved))
	}
	return err
}

// HistoryError returns why the last round of compressing, moving and probing failed, or nil.
func (n *Node) HistoryError() error {
	if err := n.packErr.Load(); err != nil {
		return *err
	}
	return nil
}

// JournalSource is the cluster as a new server sees it.
type JournalSource interface {
	Peers
	// Archived returns some server's archived segment that begins with a block; nil: none has one.
	Archived(ctx context.Context, first uint64) (*journal.Archived, error)
}

// adoptArchived spares a new server the blocks that are in its archive. Where that fails, it
// copies them like the others.
func adoptArchived(ctx context.Context, cfg *Config, from JournalSource, log *slog.Logger) {
	if cfg.History.Archive == nil {
		return
	}
	files, err := journal.Adopt(ctx, cfg.journalDir(), cfg.journalOptions(), func(first uint64) (*journal.Archived, error) { return from.Archived(ctx, first) })
	log.LogAttrs(ctx, slog.LevelInfo, "history that is in the archive isn't copied", slog.Int("files", files))
	if err != nil {
		log.LogAttrs(ctx, slog.LevelWarn, "the rest of the archived history must be copied", slog.Any("error", err))
	}
}
