package audit

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/internal/seal"
	"github.com/joulecloud/joule/settlement/wire"
)

// logHistory has every root that the log of receipts has had.
type logHistory struct {
	roots   []tlog.Hash // after each seal
	origins map[string]bool
}

// seals recomputes the seals that a block makes.
func (a *auditor) seals(b *wire.Block) {
	h := &a.r.log
	for _, sealed := range a.sealer.Add(b) {
		a.r.checked(CheckSeals)
		h.roots = append(h.roots, sealed.Log.Hash)
	}
	log := a.sealer.Log()
	h.origins[log.Origin] = true
	a.r.Log, a.r.Seals, a.r.Root = log.Origin, uint64(log.N), log.Hash
}

// readServersCheckpoint returns the last checkpoint that the server beside a journal has had signed;
// nil if there is none. It must be read before the journal, which may grow.
func readServersCheckpoint(journalDir string) ([]byte, error) {
	signed, err := os.ReadFile(filepath.Join(journalDir, "..", seal.CheckpointFile))
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, os.ErrPermission) {
		return nil, nil
	}
	return signed, err
}

// CheckSigned adds a finding unless the journal gives the root that a checkpoint has. text is a
// receipt or a signed checkpoint, and name says where it is from. Who has signed it isn't checked.
func (r *Report) CheckSigned(name string, text []byte) error {
	signed, err := receipt.CheckpointOf(text)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	c, err := receipt.ReadCheckpoint(signed)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	r.checkRoot(name, c)
	return nil
}

func (r *Report) checkRoot(name string, c torchwood.Checkpoint) {
	r.checked(CheckSeals)
	switch roots := r.log.roots; {
	case !r.log.origins[c.Origin]:
		r.find(CheckSeals, 0, 0, "%s is of log %s, which this journal doesn't give", name, c.Origin)
	case c.N > int64(len(roots)):
		r.find(CheckSeals, 0, 0, "%s has %d seals, and this journal gives only %d", name, c.N, len(roots))
	case c.N > 0 && roots[c.N-1] != c.Hash:
		r.find(CheckSeals, 0, 0, "%s has the root %s after %d seals, and this journal gives %s: they are two histories", name, c.Hash, c.N, roots[c.N-1])
	}
}
