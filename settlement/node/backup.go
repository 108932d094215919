package node

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/joulecloud/joule/settlement/backup"
)

// Backup writes the state with everything acknowledged before the call, and the
// journal that led to it. Commands go on meanwhile.
func (n *Node) Backup(ctx context.Context, w io.Writer, m backup.Meta) error {
	if err := n.readPoint(ctx, true); err != nil {
		return err
	}
	mc := n.machine
	mc.mu.Lock()
	if mc.failed != nil {
		mc.mu.Unlock()
		return fmt.Errorf("%w: %w", ErrFailed, mc.failed)
	}
	l, block, digest := mc.ledger, mc.block, mc.digest
	capture := l.Capture()
	mc.mu.Unlock()
	defer func() {
		mc.mu.Lock()
		l.Release(capture)
		mc.mu.Unlock()
	}()
	return backup.Write(&contextWriter{ctx, w}, m, backup.Source{
		State: capture.State(), Extra: snapshotExtra(block, digest), Block: block, Digest: digest,
		Blocks: mc.journal.Encoded(1),
	})
}

// contextWriter fails when its context ends.
type contextWriter struct {
	ctx context.Context
	w   io.Writer
}

func (c *contextWriter) Write(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.w.Write(p)
}

// snapshotExtra is what the machine's snapshots carry beside the ledger.
func snapshotExtra(block uint64, digest [32]byte) []byte {
	return append(binary.LittleEndian.AppendUint64(nil, block), digest[:]...)
}
