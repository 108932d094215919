package notary

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"filippo.io/torchwood"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/settlement/internal/seal"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	followEvery = 250 * time.Millisecond
	saveEvery   = 10 * time.Minute // a restart reads the blocks since the last save again
	retryAfter  = time.Minute      // an error such as a full disk
	stepEntries = 20_000           // that are read under the lock at once

	// While the journal grows by more than busyEntries a second, sealing gets 1/busyShare of the
	// machine's cores, since settlement comes first. Otherwise it gets a quarter of one core.
	busyEntries = 40_000
	busyShare   = 128
	quietPause  = 3

	// compactPatience is how long sealing waits for a day's compaction. It is below the patience of queries.
	compactPatience = 2 * time.Second
)

// follower is the state of the goroutine that feeds the sealer.
type follower struct {
	*Notary
	decoder wire.BlockDecoder
	saved   time.Time
	entries uint64 // the journal's count at the last step
	counted time.Time
	horizon string // before which it has asked for seals to be compacted
}

func (n *Notary) follow(ctx context.Context) {
	f := &follower{Notary: n}
	for ctx.Err() == nil {
		err := f.open()
		if err == nil {
			err = f.run(ctx)
		}
		err = errors.Join(err, f.close())
		if errors.Is(err, errDamaged) {
			n.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "rebuilding the index of receipts", slog.Any("error", err))
			err = os.Remove(f.path())
			sleep(ctx, followEvery, nil)
		}
		if err != nil {
			n.report(ctx, troubleIndex, err)
			sleep(ctx, retryAfter, nil)
		}
	}
}

func (f *follower) path() string { return filepath.Join(f.cfg.Dir, indexFile) }

// open takes the sealer's state from the store, if that is of this journal.
func (f *follower) open() error {
	f.sealing.Lock()
	defer f.sealing.Unlock()
	var err error
	f.store, err = openStore(f.path())
	if err != nil {
		return err
	}
	sealer := seal.New()
	err = f.store.view(func(t table) error {
		saved := t.get([]byte{tagSealer})
		if saved == nil {
			return nil
		}
		if sealer, err = seal.Load(saved); err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	block, want := sealer.Position()
	digest, ok, err := f.cfg.Node.Journal().DigestOf(block)
	if err != nil {
		return err
	}
	if !ok || digest != want {
		return fmt.Errorf("%w: the journal doesn't have its block %d", errDamaged, block)
	}
	f.sealer, f.saved, f.horizon = sealer, time.Now(), ""
	return nil
}

func (f *follower) close() error {
	f.sealing.Lock()
	defer f.sealing.Unlock()
	f.update(func() { f.block, f.head = 0, torchwood.Checkpoint{} })
	store := f.store
	f.sealer, f.store = nil, nil
	if store == nil {
		return nil
	}
	return store.db.Close()
}

// run follows the journal until ctx ends or something fails.
func (f *follower) run(ctx context.Context) error {
	for {
		select {
		case err := <-f.damaged:
			return err
		default:
		}
		began := time.Now()
		behind, err := f.step(time.Since(f.saved) >= saveEvery)
		if err != nil {
			return err
		}
		worked := time.Since(began)
		f.compactDaily(ctx)
		f.announce()
		f.report(ctx, troubleIndex, nil)
		f.report(ctx, troubleBehind, behind)
		running := sleep(ctx, f.pauseAfter(worked), nil)
		if running && behind == nil {
			running = sleep(ctx, f.cfg.Poll, f.wake)
		}
		if !running {
			_, err := f.step(true)
			return err
		}
	}
}

// pauseAfter returns the pause that keeps sealing within its share of the processors.
func (f *follower) pauseAfter(worked time.Duration) time.Duration {
	const pauseMax = 10 * time.Second // a slow disk is no work
	entries := f.cfg.Node.Journal().EntryCount()
	busy := float64(entries-f.entries) > busyEntries*time.Since(f.counted).Seconds()
	f.entries, f.counted = entries, time.Now()
	factor := quietPause
	if busy {
		factor = max(busyShare/runtime.GOMAXPROCS(0)-1, 1)
	}
	return min(worked*time.Duration(factor), pauseMax)
}

// step reads some blocks and stores their seals. behind is not nil if there are more.
func (f *follower) step(save bool) (behind, _ error) {
	f.sealing.Lock()
	defer f.sealing.Unlock()
	last, _ := f.cfg.Node.Journal().Last()
	seals, err := f.read(last)
	if err == nil && (len(seals) > 0 || save) {
		err = f.write(seals, save)
	}
	if err != nil {
		f.sealer = nil // it is ahead of the store
		return nil, err
	}
	block, _ := f.sealer.Position()
	if block < last {
		behind = fmt.Errorf("it has sealed %d of the journal's %d blocks", block, last)
	}
	return behind, nil
}

// announce lets queries and the publisher see what was stored.
func (f *follower) announce() {
	block, _ := f.sealer.Position()
	head := f.sealer.Log()
	grown := head != f.head
	f.update(func() { f.block, f.head = block, head })
	if grown {
		signal(f.grown, struct{}{})
	}
}

// compactDaily has old seals compacted once in each day of the ledger. It waits a moment for that, so
// that the freed pages are used again while the store is rebuilt from a long history.
func (f *follower) compactDaily(ctx context.Context) {
	today := time.UnixMilli(int64(f.sealer.Time)).UTC().Truncate(24 * time.Hour)
	c := compaction{before: today.Add(-keepWhole).Format(receipt.TimeLayout), done: make(chan struct{})}
	if c.before == f.horizon {
		return
	}
	select {
	case f.compactions <- c:
		f.horizon = c.before
		sleep(ctx, compactPatience, c.done)
	default: // an earlier request still waits
	}
}

func (f *follower) read(last uint64) (seals []seal.Sealed, _ error) {
	block, _ := f.sealer.Position()
	if block >= last {
		return nil, nil
	}
	entries := 0
	for encoded, err := range f.cfg.Node.Journal().Encoded(block + 1) {
		if err != nil {
			return nil, err
		}
		b, err := f.decoder.Decode(encoded)
		if err != nil {
			return nil, err
		}
		seals = append(seals, f.sealer.Add(b)...)
		entries += 1 + len(b.Entries)
		if b.Seq >= last || entries >= stepEntries {
			break
		}
	}
	return seals, nil
}

func (f *follower) write(seals []seal.Sealed, save bool) error {
	var state []byte
	if save {
		// A state that is ahead of the journal after a loss of power would have to be rebuilt.
		err := f.cfg.Node.Journal().Flush()
		if err == nil {
			state, err = f.sealer.Save()
		}
		if err != nil {
			return err
		}
		f.saved = time.Now()
	}
	return f.store.write(seals, state)
}
