package volumes

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/joulecloud/joule/internal/bucket"
)

// tallyLife is how long a server trusts what it has read of a catalog. The leader's clean-up reads each one sooner.
const tallyLife = 2 * cleanUpEvery

// tally sums up what all customers store, for the bucket's limit.
type tally struct {
	mu     sync.Mutex
	bytes  map[string]uint64 // by owner
	sum    uint64
	readAt sync.Map // when each owner's catalog was read; with "", when all were
}

// size returns what a customer takes of the bucket. The catalog counts, because it can grow without an upload.
func (c *catalog) size() uint64 { return c.storedBytes() + uint64(c.frozenBytes()) }

// setWithin notes an owner's bytes, unless the sum would exceed a limit. It returns the others' bytes.
// The check and the change are one step, because different customers' catalogs change at the same time. Otherwise two
// uploads could each take the last free space.
func (t *tally) setWithin(owner string, bytes, limit uint64) (others uint64, fits bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	others = t.sum - t.bytes[owner]
	if others+bytes > limit {
		return others, false
	}
	if t.bytes == nil {
		t.bytes = map[string]uint64{}
	}
	t.bytes[owner], t.sum = bytes, others+bytes
	return others, true
}

func (t *tally) isFresh(owner string) bool {
	at, found := t.readAt.Load(owner)
	return found && time.Since(at.(time.Time)) < tallyLife
}

// Usage returns the bytes of the catalogs that this server has lately read, and the bucket's limit, which is nil if there is none.
// Only the leader reads them all. s is nil in a region without a bucket.
func (s *Store) Usage() (used uint64, limit *uint64) {
	if s == nil {
		return 0, nil
	}
	s.tally.mu.Lock()
	defer s.tally.mu.Unlock()
	for owner, bytes := range s.tally.bytes {
		if s.tally.isFresh(owner) {
			used += bytes
		}
	}
	return used, s.Total
}

// countAll reads the catalogs that the tally lacks. If its time runs out, the next call goes on.
func (s *Store) countAll(ctx context.Context) error {
	if s.Total == nil || s.tally.isFresh("") {
		return nil
	}
	var loads errgroup.Group
	loads.SetLimit(requestsAtOnce)
	listErr := s.list(ctx, s.catalogsPrefix(), func(o bucket.Object) error {
		if !s.tally.isFresh(o.Key) {
			loads.Go(func() error {
				_, err := s.load(ctx, o.Key)
				return err
			})
		}
		return nil
	})
	if err := loads.Wait(); err != nil {
		return err
	}
	if listErr == nil {
		s.tally.readAt.Store("", time.Now())
	}
	return listErr
}

// reserve takes bytes of the bucket's limit. Tasks get no leeway here, since the limit stands for a disk.
func (st *step) reserve(c *catalog, bytes uint64) error {
	if st.store.Total == nil {
		return nil
	}
	limit, own := *st.store.Total, c.size()
	others, fits := st.store.tally.setWithin(ownerOf(st.customer), own+bytes, limit)
	if fits {
		return nil
	}
	st.isOverQuota = true
	// Only the customer's own garbage is worth a wait, or another customer could keep a paid task waiting.
	st.result.Wait = st.CanWait && others+own+bytes <= limit+c.unusedBytes(st.alloc()).garbage
	return refuse(insufficient, "the region's bucket for volumes is full: all customers use %d MiB of its limit of %d MiB, and %s uses %d MiB. "+
		"`joule volume remove` frees space within 10 minutes, or the operator can raise volumes.total_gib", (others+own)>>20, limit>>20, st.customer.Name, own>>20)
}
