package nomadstate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// syncTimeout bounds Sync. It allows for a list of a large region.
const syncTimeout = 10 * time.Second

// errStartedAgain means that the indexes for which Sync has waited are no longer meaningful.
var errStartedAgain = errors.New("the mirror has started again")

// Sync waits until the mirror has every change that Nomad made before the call, the caller's own writes
// included. Only a deletion can stay unnoticed, until the next list. A reader that stops, fines or admits
// something calls Sync first, and does nothing if it fails. The error wraps nomad.ErrUnreachable or
// nomad.ErrForbidden.
func (m *Mirror) Sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	for {
		err := m.syncOnce(ctx)
		if !errors.Is(err, errStartedAgain) {
			return err
		}
	}
}

// SyncIfOlder is Sync for a reader that accepts a view of this age.
func (m *Mirror) SyncIfOlder(ctx context.Context, age time.Duration) error {
	if time.Since(m.SyncedAt()) <= age {
		return nil
	}
	return m.Sync(ctx)
}

// SyncedAt returns the last time at which the mirror is known to have been current; zero: it must be filled first.
func (m *Mirror) SyncedAt() time.Time {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.syncedAt
}

func (m *Mirror) syncOnce(ctx context.Context) error {
	began := time.Now()
	m.mu.RLock()
	epoch, before, wasListing := m.epoch, m.tables, m.listing
	m.mu.RUnlock()

	indexes, err := m.indexes(ctx)
	if err != nil {
		return err
	}
	m.want(epoch, before, indexes)
	for {
		progress, err := m.reached(epoch, indexes)
		if progress == nil && err == nil && wasListing {
			err = m.checkForRestore(ctx, epoch, indexes)
		}
		if progress == nil && err == nil {
			return m.noteSynced(epoch, began)
		}
		if progress == nil {
			return err
		}
		select {
		case <-progress:
		case <-ctx.Done():
			return fmt.Errorf("%w: this server's view of it isn't current: %w", nomad.ErrUnreachable, errors.Join(ctx.Err(), err))
		}
	}
}

// checkForRestore follows a list that had begun before Sync. If that list is ahead of the indexes that Sync has seen, it
// is either newer, or from before a restore. Nomad's current indexes tell which.
func (m *Mirror) checkForRestore(ctx context.Context, epoch int, seen [kinds]uint64) error {
	m.mu.RLock()
	tables := m.tables
	m.mu.RUnlock()
	isAhead := false
	for k, t := range tables {
		isAhead = isAhead || t.listed > seen[k]
	}
	if isAhead {
		current, err := m.indexes(ctx)
		if err != nil {
			return err
		}
		m.want(epoch, tables, current)
	}
	return nil
}

// noteSynced records that the view was current when Sync asked, unless the mirror has started again since.
func (m *Mirror) noteSynced(epoch int, asked time.Time) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if epoch != m.epoch {
		return errStartedAgain
	}
	if asked.After(m.syncedAt) {
		m.syncedAt = asked
	}
	return nil
}

// indexes asks Nomad's leader for the index of each table's last change.
func (m *Mirror) indexes(ctx context.Context) ([kinds]uint64, error) {
	var indexes [kinds]uint64
	var errs [kinds]error
	var asking sync.WaitGroup
	for k, path := range paths {
		asking.Go(func() {
			q := api.QueryOptions{PerPage: 1, Params: map[string]string{"task_states": "false"}}
			indexes[k], errs[k] = m.query(ctx, path, q, new(json.RawMessage))
		})
	}
	asking.Wait()
	for _, err := range errs {
		if err != nil {
			return indexes, err
		}
	}
	return indexes, nil
}

// want records Nomad's indexes. before is how the tables were when those were asked for.
func (m *Mirror) want(epoch int, before [kinds]table, indexes [kinds]uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if epoch != m.epoch {
		return
	}
	for k, index := range indexes {
		if known := max(before[k].listed, before[k].wanted); index < known {
			m.log.Warn("Nomad's index went back, as it does after a restore", "from", known, "to", index)
			if m.endStream != nil {
				m.endStream()
			}
			m.startAgain()
			return
		}
		t := &m.tables[k]
		if !t.isBehind() {
			t.behindSince = time.Now()
		}
		t.wanted = max(t.wanted, index)
		if t.isBehind() {
			m.askForList()
		}
	}
}

// reached returns no channel once the wait for indexes is over. With a channel, the error is that of the last list.
func (m *Mirror) reached(epoch int, indexes [kinds]uint64) (progress <-chan struct{}, _ error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if epoch != m.epoch {
		return nil, errStartedAgain
	}
	for k, t := range m.tables {
		if t.listed == 0 || t.complete < indexes[k] {
			return m.progress, m.listErr
		}
	}
	return nil, nil
}
