package node

import (
	"context"
	"io"
	"sync"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// WithCopy runs fn on a private copy of this server's ledger, which fn may change. Commands go
// on meanwhile. A copy takes as much memory as the ledger, so there is one at a time.
func (n *Node) WithCopy(ctx context.Context, fn func(*ledger.Ledger)) error {
	n.copying.Lock()
	defer n.copying.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	m := n.machine
	m.mu.Lock()
	original, capture := m.ledger, m.ledger.Capture()
	m.mu.Unlock()

	r, w := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() { w.CloseWithError(wire.WriteState(w, capture.State(), nil)) })
	l, _, err := wire.ReadSnapshot(r)
	// Closing the pipe ends a writer whose reader has failed. The writer must have ended before Release, after which
	// commands change the captured pages in place.
	_ = r.Close()
	writing.Wait()

	m.mu.Lock()
	original.Release(capture)
	m.mu.Unlock()
	if err == nil {
		fn(l)
	}
	return err
}
