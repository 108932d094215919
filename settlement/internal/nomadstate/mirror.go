// Package nomadstate keeps a server's one mirror of Nomad's nodes, jobs, allocations and evaluations.
// Lists fill it, and Nomad's event stream keeps it current, as in a Kubernetes informer.
//
// The stream alone isn't enough. Nomad 1.6 sends no event when it deletes an object, it drops a
// subscriber that falls behind, and an operator can turn the stream off. So the mirror compares its Raft
// indexes with Nomad's when a reader asks (Sync), and lists a table again if events don't close the gap.
package nomadstate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// A kind names one of Nomad's tables.
type kind int

// Evaluations are listed before allocations, so the mirror never has a finished evaluation without its allocations.
const (
	evaluations kind = iota
	jobs
	allocations
	nodes
	kinds
)

var paths = [kinds]string{"/v1/evaluations", "/v1/jobs", "/v1/allocations", "/v1/nodes"}

// table says how much of one of Nomad's tables the mirror has. Its numbers are Nomad's Raft indexes.
type table struct {
	listed   uint64 // of the last list; 0: there is none
	complete uint64 // the mirror has every change up to here
	streamed uint64 // the current stream has brought every event up to here
	applied  uint64 // of the stream's last change to this table
	gapless  bool   // the last list and the current stream together have every change

	wanted      uint64    // Nomad's newest index that a reader has seen
	behindSince time.Time // since when wanted has been ahead of complete
}

func (t *table) isBehind() bool { return t.listed == 0 || t.wanted > t.complete }

// Mirror is safe for concurrent use. Its readers must not change what they get.
type Mirror struct {
	client *nomad.Client
	log    *slog.Logger

	listNeeded chan struct{}

	mu     sync.RWMutex
	store  store
	tables [kinds]table
	// epoch increases whenever the mirror starts again. An answer to a question of an earlier epoch is dropped.
	epoch     int
	endStream context.CancelFunc // nil: no stream is open
	listing   bool
	missed    []change      // what the stream has brought during the running list
	progress  chan struct{} // closed when a table becomes more complete
	listErr   error
	syncedAt  time.Time
	watchers  map[string]chan struct{} // by node: see NextAllocationChange
}

// New returns a mirror that is empty until Run.
func New(client *nomad.Client, log *slog.Logger) *Mirror {
	return &Mirror{client: client, log: log, store: newStore(), listNeeded: make(chan struct{}, 1),
		progress: make(chan struct{}), watchers: map[string]chan struct{}{}}
}

// Run keeps the mirror current until ctx ends.
func (m *Mirror) Run(ctx context.Context) {
	var following sync.WaitGroup
	following.Go(func() { m.follow(ctx) })
	m.relist(ctx)
	following.Wait()
}

// startAgain makes readers wait for new lists of all tables. mu is held.
func (m *Mirror) startAgain() {
	m.epoch++
	m.tables = [kinds]table{}
	m.syncedAt = time.Time{}
	m.reportProgress()
	m.askForList()
}

// reportProgress wakes the callers of Sync. mu is held.
func (m *Mirror) reportProgress() {
	close(m.progress)
	m.progress = make(chan struct{})
}

func (m *Mirror) askForList() {
	select {
	case m.listNeeded <- struct{}{}:
	default:
	}
}

// query reads from all namespaces, and returns the Raft index of the answer.
func (m *Mirror) query(ctx context.Context, path string, q api.QueryOptions, into any) (uint64, error) {
	q.Namespace = api.AllNamespacesNamespace
	meta, err := m.client.API().Raw().Query(path, into, q.WithContext(ctx))
	if err != nil {
		return 0, wrap(err, path)
	}
	return max(meta.LastIndex, 1), nil
}

// wrap returns an error that wraps nomad.ErrForbidden or nomad.ErrUnreachable.
func wrap(err error, path string) error {
	if statusOf(err) == http.StatusForbidden {
		return fmt.Errorf("%w: read %s", nomad.ErrForbidden, path)
	}
	return fmt.Errorf("%w: read %s: %w", nomad.ErrUnreachable, path, err)
}

func statusOf(err error) int {
	if answer, ok := errors.AsType[api.UnexpectedResponseError](err); ok {
		return answer.StatusCode()
	}
	return 0
}
