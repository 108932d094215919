package volumes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The calls that wait for a customer's catalog form a batch, which shares one write to the bucket.

const (
	writesKept    = 32
	conflictTries = 20
)

// errSuperseded says that another server has written the catalog. Its catalog may already include this server's last write.
var errSuperseded = errors.New("another server has written the catalog")

// storage keeps a customer's catalog in the bucket. Each load is followed by one save, or by another load.
type storage interface {
	load(ctx context.Context, toChange bool) (*catalog, error)
	// save stores the loaded catalog's successor. Given the loaded catalog itself, it only makes sure that this is the newest.
	save(ctx context.Context, c *catalog) error
}

// transaction is one call's use of a catalog. It may run several times.
type transaction struct {
	ctx      context.Context
	do       func(*catalog) error
	isChange bool

	running sync.Mutex // so that do never runs after the call has returned
	err     error
	done    chan struct{}
}

// queue has the transactions that wait for one catalog. One goroutine serves it while there are any.
type queue struct {
	mu       sync.Mutex
	waiting  []*transaction
	isServed bool

	journal *journal // only for that goroutine, apart from the field writing
}

// update applies change to a catalog, and returns once the bucket has the result. If change fails, nothing is stored.
func (s *Store) update(ctx context.Context, owner string, change func(*catalog) error) error {
	return s.transact(ctx, owner, &transaction{do: change, isChange: true})
}

// load returns a copy of a catalog, with all the changes that were acknowledged before. It needs no write to the bucket.
func (s *Store) load(ctx context.Context, owner string) (loaded *catalog, _ error) {
	err := s.transact(ctx, owner, &transaction{do: func(c *catalog) error {
		loaded = c
		return nil
	}})
	return loaded, err
}

func (s *Store) transact(ctx context.Context, owner string, t *transaction) error {
	ctx, cancel := withTimeToAnswer(ctx)
	defer cancel()
	t.ctx, t.done = ctx, make(chan struct{})
	found, _ := s.queues.LoadOrStore(owner, &queue{journal: &journal{store: s, owner: owner}})
	q := found.(*queue)
	if !t.isChange && q.isStuck() { // it reads as another server would
		if err := s.runBatch(&journal{store: s, owner: owner}, []*transaction{t}); err != nil {
			return err
		}
		return t.err
	}
	q.mu.Lock()
	q.waiting = append(q.waiting, t)
	if !q.isServed {
		q.isServed = true
		go s.serve(q)
	}
	q.mu.Unlock()
	select {
	case <-t.done:
		return t.err
	case <-ctx.Done():
		t.running.Lock()
		defer t.running.Unlock()
		if began := q.journal.writing.Load(); began != nil && time.Since(*began) < time.Minute {
			return writeFault(ctx.Err())
		}
		return bucketFault(ctx.Err())
	}
}

// isStuck reports whether a recent write hangs or has failed, as in a full bucket.
func (q *queue) isStuck() bool {
	began := q.journal.writing.Load()
	return began != nil && time.Since(*began) >= time.Second && time.Since(*began) < 3*time.Minute
}

func (s *Store) serve(q *queue) {
	for {
		q.mu.Lock()
		// isServed is cleared under the same hold of the lock that finds the queue empty. Otherwise a transaction could
		// arrive in between, and wait for a goroutine that has ended.
		batch := slices.DeleteFunc(q.waiting, func(t *transaction) bool { return t.ctx.Err() != nil })
		q.waiting, q.isServed = nil, len(batch) > 0
		q.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		s.answer(q.journal, batch)
	}
}

// answer runs a batch. If that fails, its reads get a batch of their own, because a full bucket can still be read.
func (s *Store) answer(j *journal, batch []*transaction) {
	err := s.runBatch(j, batch)
	repeatsReads := err != nil && hasChange(batch)
	var reads []*transaction
	for _, t := range batch {
		if repeatsReads && !t.isChange {
			reads = append(reads, t)
			continue
		}
		if err != nil {
			t.err = err
		}
		close(t.done)
	}
	if len(reads) > 0 {
		s.answer(j, reads)
	}
}

func hasChange(batch []*transaction) bool {
	return slices.ContainsFunc(batch, func(t *transaction) bool { return t.isChange })
}

// runBatch goes on for as long as one of its callers waits. With one caller's context, a client that gives up would fail the
// write of all the others.
func (s *Store) runBatch(j *journal, batch []*transaction) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var gone atomic.Int64
	for _, t := range batch {
		stop := context.AfterFunc(t.ctx, func() {
			if gone.Add(1) == int64(len(batch)) {
				cancel()
			}
		})
		defer stop()
	}
	var c *catalog
	err := errSealed
	if !s.UsesJournal() {
		c, err = commitBatch(ctx, &singleObject{store: s, owner: j.owner}, batch)
	}
	if errors.Is(err, errSealed) {
		c, err = commitBatch(ctx, j, batch)
	}
	if err == nil && s.Total != nil {
		s.tally.setWithin(j.owner, c.size(), math.MaxUint64)
		s.tally.readAt.Store(j.owner, time.Now())
	}
	return err
}

// commitBatch starts again if another server was quicker, unless that server's catalog includes the batch's write.
// Applying the batch again would then repeat its changes: one call would open two uploads, or count its bytes twice.
func commitBatch(ctx context.Context, from storage, batch []*transaction) (*catalog, error) {
	var write string
	for try := 1; try <= conflictTries; try++ {
		c, err := from.load(ctx, hasChange(batch))
		if err == nil && !slices.Contains(c.Writes, write) {
			write = rand.Text()[:12]
			c = applyBatch(c, batch, write)
		}
		if err == nil {
			err = from.save(ctx, c)
		}
		if !errors.Is(err, errSuperseded) {
			return c, err
		}
		pause(ctx, try*try)
	}
	return nil, refuse(unavailable, "several servers are changing the customer's volumes at once")
}

func applyBatch(loaded *catalog, batch []*transaction, write string) *catalog {
	c := loaded
	for _, t := range batch {
		c, t.err = t.apply(c)
	}
	if c != loaded {
		c.Writes = append(slices.Clone(c.Writes[max(0, len(c.Writes)-writesKept):]), write)
	}
	return c
}

// apply returns the same catalog unless the transaction has changed it.
func (t *transaction) apply(before *catalog) (after *catalog, err error) {
	defer func() { // as the call's own handler would
		if p := recover(); p != nil {
			after, err = before, fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	t.running.Lock()
	defer t.running.Unlock()
	if err := t.ctx.Err(); err != nil {
		return before, bucketFault(err)
	}
	// do works on a copy. A transaction that fails half-way would otherwise leave its edits in the catalog that the batch
	// stores.
	c := before.fork()
	if err := t.do(c); err != nil || !t.isChange {
		return before, err
	}
	c.freeze()
	if c.header == before.header && slices.Equal(c.Volumes, before.Volumes) {
		return before, nil
	}
	if err := c.checkGrowth(before); err != nil {
		return before, err
	}
	return c, nil
}
