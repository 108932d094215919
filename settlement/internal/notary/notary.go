// Package notary keeps a server's copy of the log of receipts, has it signed, and answers from it.
//
// Each server derives the log from its own journal (package seal) and signs only roots that it has
// computed. It collects the other servers' signatures and the witnesses' by itself, so the leader has
// no part in that. Applying a command never waits for any of this.
package notary

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"filippo.io/torchwood"

	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/internal/seal"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
)

// The notary's files in a server's data directory.
const (
	indexFile = "receipts.db"
	keyFile   = "receipts.key"
	peersFile = "receipts-keys.json" // the other servers' public keys

	// Backups carry the history of policies. A restore puts it beside that file, under a name with restoredPrefix.
	historyName    = "receipts-policies.json"
	restoredPrefix = "restored-receipts"
)

// ErrUnavailable says that this server can't answer now.
var ErrUnavailable = errors.New("this server has no receipts now")

// Node is the ledger on this server.
type Node interface {
	Journal() *journal.Journal
	Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error)
	Now() ledger.Time
}

// Voter is a server that has a vote.
type Voter struct {
	ID     string
	Client joulev1connect.SealServiceClient // nil: it is this server
}

// Config holds a notary's surroundings.
type Config struct {
	Dir       string // the server's data directory
	Name      string // the server's
	Node      Node
	Voters    func() []Voter
	Witnesses []Witness
	Poll      time.Duration // how often an idle notary looks for new blocks; 0: followEvery
	Log       *slog.Logger
}

// Notary is safe for concurrent use.
type Notary struct {
	cfg Config
	key ed25519.PrivateKey

	wake    chan struct{} // somebody waits for the journal's end
	grown   chan struct{} // the log has grown
	damaged chan error    // a reader has met damage

	compactions chan compaction

	// sealing guards the sealer, and the store against being closed.
	sealing sync.RWMutex
	sealer  *seal.Sealer // nil: the store isn't open
	store   *store

	mu        sync.Mutex
	changed   chan struct{} // closed when one of the fields below changes
	block     uint64        // up to which the store has every seal
	head      torchwood.Checkpoint
	signed    signedCheckpoint // the newest that a majority has signed
	witnessed signedCheckpoint // the newest that most witnesses have cosigned, too
	servers   []serverKey      // the voters whose keys are known
	keys      []byte           // that list as a signed note
	history   history
	troubles  map[string]trouble
	ticked    time.Time
}

// New loads this server's key, or makes one. It opens the index later, so that trouble with the
// index never keeps a server from starting.
func New(cfg Config) (*Notary, error) {
	key, err := loadKey(cfg.Dir)
	if err != nil {
		return nil, err
	}
	cfg.Poll = cmp.Or(cfg.Poll, followEvery)
	policies, err := loadHistory(filepath.Join(cfg.Dir, historyName))
	if err != nil {
		cfg.Log.Warn("taking the former policies of receipts from the other servers", slog.Any("error", err))
	}
	return &Notary{cfg: cfg, key: key, wake: make(chan struct{}, 1), grown: make(chan struct{}, 1), damaged: make(chan error, 1),
		compactions: make(chan compaction, 1), history: policies, changed: make(chan struct{}), troubles: map[string]trouble{}}, nil
}

// Run follows the journal and collects signatures until ctx ends.
func (n *Notary) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { n.follow(ctx) })
	wg.Go(func() { n.compactWhenAsked(ctx) })
	n.publish(ctx)
	wg.Wait()
}

func signal[T any](c chan T, v T) {
	select {
	case c <- v:
	default:
	}
}

// update changes the fields under mu, and wakes those who wait for them.
func (n *Notary) update(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
	close(n.changed)
	n.changed = make(chan struct{})
}

// await reports whether a condition on the fields under mu holds within a time.
func (n *Notary) await(ctx context.Context, limit time.Duration, holds func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		n.mu.Lock()
		ok, changed := holds(), n.changed
		n.mu.Unlock()
		if ok {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// sleep reports false if ctx has ended. A signal on early, which may be nil, ends the sleep.
func sleep(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-early:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// view runs fn on the store and the sealer, which hold still meanwhile.
func (n *Notary) view(fn func(table, *seal.Sealer) error) error {
	return n.withStore(func() error {
		return n.store.view(func(t table) error { return fn(t, n.sealer) })
	})
}

// withStore runs fn while the store is open.
func (n *Notary) withStore(fn func() error) error {
	n.sealing.RLock()
	defer n.sealing.RUnlock()
	if n.sealer == nil {
		return unavailable("its index of receipts isn't open")
	}
	err := fn()
	if errors.Is(err, errDamaged) {
		return n.rebuildStore(err)
	}
	return err
}

// rebuildStore has a damaged store made again, and returns the error for the caller that has met the damage.
func (n *Notary) rebuildStore(damage error) error {
	signal(n.damaged, damage)
	signal(n.wake, struct{}{})
	return unavailable("it is rebuilding its index of receipts")
}

// tickEvery bounds how often a server asks for a seal.
const tickEvery = time.Second

// tick has the pending documents sealed, unless this server has just done that.
func (n *Notary) tick(ctx context.Context) error {
	n.mu.Lock()
	recent := time.Since(n.ticked) < tickEvery
	if !recent {
		n.ticked = time.Now()
	}
	n.mu.Unlock()
	if recent {
		return nil
	}
	_, err := n.cfg.Node.Submit(ctx, ledger.Envelope{Command: &ledger.Tick{}})
	return err
}

// SealWhenDue is a duty of the leader. Only a block makes a seal, so it proposes one if a seal is
// due and the cluster is idle.
func (n *Notary) SealWhenDue(ctx context.Context) {
	for sleep(ctx, tickEvery, nil) {
		if !n.isDue() {
			continue
		}
		if err := n.tick(ctx); err != nil && ctx.Err() == nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "a seal waits", slog.Any("error", err))
		}
	}
}

func (n *Notary) isDue() bool {
	last, _ := n.cfg.Node.Journal().Last()
	now := n.cfg.Node.Now()
	n.sealing.RLock()
	defer n.sealing.RUnlock()
	if n.sealer == nil {
		return false
	}
	block, _ := n.sealer.Position()
	due, waiting := n.sealer.Due()
	return waiting && block >= last && now >= due
}
