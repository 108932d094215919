package report

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/wire"
)

// ErrUnavailable says that the index lacks part of the journal, so that an answer would be wrong.
var ErrUnavailable = errors.New("this server can't report now")

const (
	followEvery = 250 * time.Millisecond
	writeEvery  = time.Minute
	retryAfter  = time.Minute     // an error in the background, such as a full disk
	patience    = 5 * time.Second // how long a query waits for an index that is behind
	stepEntries = 50_000          // that are read in one turn
	batchMax    = 100_000         // leases, cells and records in memory
)

// Index answers queries about one journal. It is safe for concurrent use.
type Index struct {
	path     string
	journal  *journal.Journal
	log      *slog.Logger
	patience time.Duration
	batchMax int

	turn    chan struct{} // a lock for the fields below, which a caller can give up waiting for
	file    *file         // nil: not open
	batch   *batch
	written time.Time
	decoder wire.BlockDecoder
	closed  bool
}

// New returns the index in the file at path. It opens the file on first use, so that trouble
// with it never keeps a server from starting.
func New(path string, j *journal.Journal, log *slog.Logger) *Index {
	return &Index{path: path, journal: j, log: log, patience: patience, batchMax: batchMax, turn: make(chan struct{}, 1)}
}

// Close closes the file. The next start reads the batch's blocks again.
func (x *Index) Close() error {
	x.turn <- struct{}{}
	defer func() { <-x.turn }()
	x.closed = true
	return x.closeFile()
}

func (x *Index) closeFile() error {
	f := x.file
	x.file, x.batch = nil, nil
	if f == nil {
		return nil
	}
	return f.db.Close()
}

// Run checks the whole file once, then follows the journal until ctx ends. It takes at most
// a quarter of one processor's time for that, since settlement comes first.
func (x *Index) Run(ctx context.Context) {
	err := x.verify(ctx)
	for pause := time.Duration(0); ctx.Err() == nil; {
		if err != nil && !errors.Is(err, errDamaged) {
			x.log.LogAttrs(ctx, slog.LevelError, "the index of reports can't follow the journal", slog.Any("error", err))
			pause = retryAfter
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		err = x.withTurn(ctx, func() error {
			began := time.Now()
			last, _ := x.journal.Last()
			err := x.step(last)
			if err == nil && time.Since(x.written) >= writeEvery {
				err = x.write()
			}
			pause = 3 * time.Since(began)
			if x.batch.block >= last {
				pause = max(pause, followEvery)
			}
			return err
		})
	}
}

func (x *Index) verify(ctx context.Context) error {
	return x.readNow(ctx, 0, func(*batch) {}, func(t *table) error { return t.verify(ctx) })
}

// withTurn runs fn alone, with the file open. After an error the batch may hold half a block,
// so the next turn starts from the file, or from nothing if that is damaged.
func (x *Index) withTurn(ctx context.Context, fn func() error) error {
	select {
	case x.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-x.turn }()
	if x.closed {
		return fmt.Errorf("%w: it is stopping", ErrUnavailable)
	}
	err := guard(x.open)
	if err == nil {
		err = guard(fn)
	}
	if err != nil {
		err = errors.Join(err, x.closeFile())
	}
	if errors.Is(err, errDamaged) {
		x.log.LogAttrs(ctx, slog.LevelWarn, "rebuilding the index of reports", slog.String("file", x.path), slog.Any("error", err))
		if err := os.Remove(x.path); err != nil {
			return err
		}
	}
	return err
}

func (x *Index) open() (err error) {
	if x.file != nil {
		return nil
	}
	if x.file, err = openFile(x.path); err != nil {
		return err
	}
	at, err := x.file.position()
	if err != nil {
		return err
	}
	if digest, ok, err := x.journal.DigestOf(at.block); err != nil {
		return err
	} else if !ok || digest != at.digest {
		return fmt.Errorf("%w: the journal doesn't have its block %d", errDamaged, at.block)
	}
	x.batch, x.written = newBatch(at), time.Now()
	return nil
}

// step reads some of the blocks up to last, and writes the batch if that fills it.
func (x *Index) step(last uint64) error {
	if x.batch.block >= last {
		return nil
	}
	err := x.file.view(func(t *table) error {
		f, entries := folder{batch: x.batch, stored: t}, 0
		for encoded, err := range x.journal.Encoded(x.batch.block + 1) {
			if err != nil {
				return err
			}
			b, err := x.decoder.Decode(encoded)
			if err != nil {
				return err
			}
			f.foldBlock(b)
			entries += 1 + len(b.Entries)
			if b.Seq >= last || entries >= stepEntries || x.batch.size() >= x.batchMax {
				break
			}
		}
		return nil
	})
	if err != nil || x.batch.size() < x.batchMax {
		return err
	}
	return x.write()
}

// write moves the batch to the file. The journal goes to disk first: a file that is ahead of
// it after a loss of power would have to be rebuilt.
func (x *Index) write() error {
	x.written = time.Now()
	if x.batch.size() == 0 {
		return nil
	}
	if err := x.journal.Flush(); err != nil {
		return err
	}
	if err := x.file.update(x.batch.position, x.batch.writeTo); err != nil {
		return err
	}
	x.batch = newBatch(x.batch.position)
	return nil
}

// errBehind says that the index needs another step.
var errBehind = errors.New("it is still indexing the journal")

// read answers a query from every block that the journal has now. take copies what the
// query needs of the batch; answer then reads the file as it was at that moment, while the
// index goes on. Both run again if the file turns out damaged.
func (x *Index) read(ctx context.Context, take func(*batch), answer func(*table) error) error {
	last, _ := x.journal.Last()
	for began, rebuilt := time.Now(), false; ; {
		switch err := x.readNow(ctx, last, take, answer); {
		case errors.Is(err, errDamaged) && !rebuilt:
			rebuilt = true
		case !errors.Is(err, errBehind):
			return err
		case time.Since(began) >= x.patience:
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
	}
}

// readNow is one attempt of read.
func (x *Index) readNow(ctx context.Context, last uint64, take func(*batch), answer func(*table) error) error {
	var (
		from *file
		t    *table
		at   uint64
	)
	err := x.withTurn(ctx, func() error {
		err := x.step(last)
		from, at = x.file, x.batch.block
		if err == nil && at >= last {
			take(x.batch)
			t, err = from.begin(false)
		}
		return err
	})
	if err != nil {
		return err
	}
	if t == nil {
		return fmt.Errorf("%w, at block %d of %d", errBehind, at, last)
	}
	if err = guard(func() error { return t.use(answer) }); !errors.Is(err, errDamaged) {
		return err
	}
	return errors.Join(err, x.withTurn(ctx, func() error {
		if x.file != from { // another query has replaced it
			return nil
		}
		return err
	}))
}
