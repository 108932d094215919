package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/node"
)

// heldFetch is a server's peers, whose blocks come only once open is closed.
type heldFetch struct {
	node.Peers
	open     <-chan struct{}
	fetching *atomic.Int32 // servers that wait for open
}

func (h heldFetch) Blocks(ctx context.Context, from, to uint64, take func([]byte) error) error {
	h.fetching.Add(1)
	defer h.fetching.Add(-1)
	select {
	case <-h.open:
		return h.Peers.Blocks(ctx, from, to, take)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// awaitFetches waits until both followers have stored the snapshot, and ask for the journal.
func (b *boxes) awaitFetches(fetching *atomic.Int32) {
	b.t.Helper()
	b.eventually("see the followers fetch", func() error {
		if n := fetching.Load(); n < 2 {
			return fmt.Errorf("%d of them do", n)
		}
		return nil
	})
}

// backupWith returns a backup of a cluster that has one supplier.
func backupWith(t *testing.T, supplier string) string {
	t.Helper()
	from := newBoxes(t, 1, nil)
	from.put(0, supplier)
	f, err := os.Create(filepath.Join(t.TempDir(), "backup"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(from.all[0].node.Backup(t.Context(), f, backup.Meta{Server: "s1"}), f.Close()); err != nil {
		t.Fatal(err)
	}
	return f.Name()
}

// The followers need longer for the journal than the leader's lease, a call's timeout and the
// watchdog allow, and the operator gives up waiting.
func TestRestoreOutlastsASlowFetch(t *testing.T) { inVirtualTime(t, restoreOutlastsASlowFetch) }

func restoreOutlastsASlowFetch(t *testing.T) {
	path := backupWith(t, "kept")
	const stuckAfter = 2 * time.Second
	open, fetching := make(chan struct{}), new(atomic.Int32)
	to := newBoxesWith(t, 3, func(p node.Peers) node.Peers { return heldFetch{p, open, fetching} }, func(c *cluster.Config, n *node.Config) {
		c.StuckAfter, n.Raft.RPCTimeout = stuckAfter, stuckAfter/2
		n.Raft.HeartbeatTimeout, n.Raft.ElectionTimeout, n.Raft.LeaderLeaseTimeout = time.Second, time.Second, time.Second
	})
	leader := to.leader()
	term := to.all[leader].node.Store().LeaderTerm()
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	restored := make(chan error, 1)
	go func() {
		_, err := to.all[leader].agent.Restore(ctx, path)
		restored <- err
	}()
	to.awaitFetches(fetching)
	giveUp()
	select {
	case err := <-restored:
		t.Fatalf("the restore ended before a majority had the journal: %v", err)
	case <-time.After(stuckAfter * 3 / 2):
	}
	if got := to.all[leader].node.Store().LeaderTerm(); got != term {
		t.Errorf("the leader of Raft term %d now leads in %d", term, got)
	}
	close(open)
	if err := <-restored; err != nil {
		t.Fatal(err)
	}
	for i := range to.all {
		to.eventually("read what was restored", func() error { return to.has(i, "kept") })
	}
	to.put(0, "new")
	to.same()
	to.quiet(-1)
}

// Both followers are restarted while they fetch the journal, so the leader loses its majority.
func TestRestoreOutlastsALostLeadership(t *testing.T) {
	inVirtualTime(t, restoreOutlastsALostLeadership)
}

func restoreOutlastsALostLeadership(t *testing.T) {
	path := backupWith(t, "kept")
	open, fetching := make(chan struct{}), new(atomic.Int32)
	to := newBoxesWith(t, 3, func(p node.Peers) node.Peers { return heldFetch{p, open, fetching} }, nil)
	leader := to.leader()
	restored := make(chan error, 1)
	go func() {
		_, err := to.all[leader].agent.Restore(t.Context(), path)
		restored <- err
	}()
	followers := []int{(leader + 1) % 3, (leader + 2) % 3}
	to.awaitFetches(fetching)
	for _, i := range followers {
		to.close(i)
	}
	to.eventually("lose the leadership", func() error {
		if to.all[leader].node.Store().IsLeader() {
			return errors.New("it leads")
		}
		return nil
	})
	close(open)
	for _, i := range followers {
		to.start(i, false)
	}
	if err := <-restored; err != nil {
		t.Fatal(err)
	}
	for i := range to.all {
		to.eventually("read what was restored", func() error { return to.has(i, "kept") })
	}
	select {
	case err := <-to.all[leader].fatal:
		t.Errorf("the server that restored was stopped: %v", err)
	default:
	}
}
