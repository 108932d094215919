package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"

	"github.com/joulecloud/joule/internal/pagecache"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// segmentBytes is the size beyond which a segment is followed by a new one.
const segmentBytes = 64 << 20

// blockBytesMax keeps frames and offsets within uint32.
const blockBytesMax = 1 << 30

// Journal is an open journal. One goroutine appends; any number may read and
// sync meanwhile.
type Journal struct {
	fs      *unpackFS
	dir     string
	rotate  int64
	lock    io.Closer
	dropped *TornError

	flushMu sync.Mutex // held over Flush; before syncMu
	flushed mark       // by Flush, where that is more than by Sync
	syncMu  sync.Mutex // held over fsync and rotation; before mu
	synced  mark       // by Sync

	mu     sync.RWMutex
	segs   []segment
	tail   File  // the last segment; nil: the next block begins one
	size   int64 // of tail
	seq    uint64
	digest ledger.Digest
	linked bool  // the last append continued the journal's own last block
	err    error // the first write error, or ErrClosed
	frame  []byte
	spare  *memPart // a sealed segment's: nobody reads it any more

	groups   groups
	grouping bool // they are being made
	patience ledger.Time

	rebuilding sync.Mutex     // one damaged index at a time
	sealing    sync.WaitGroup // what is done in the background
	closing    <-chan struct{}
	stop       context.CancelFunc // closes closing

	compressed, archived int // how many of the first segments are known to be
}

// Open opens the journal in dir for appending, creating dir if needed. It reads
// the last segment, and every other one that has no sound index beside it,
// checks form, sequence and digest of each block there, and drops a damaged
// tail that was never synced (see Dropped). It returns a *CorruptError for any
// other damage that it meets (Verify reads everything) and ErrLocked when
// another process has it open.
func Open(dir string) (*Journal, error) { return OpenIn(OS, dir) }

// OpenIn is Open in another file system.
func OpenIn(fs FS, dir string) (*Journal, error) { return open(fs, dir, segmentBytes) }

// OpenSized is OpenIn with files of another size, as tests and benchmarks have them.
func OpenSized(fs FS, dir string, bytes int64) (*Journal, error) { return open(fs, dir, bytes) }

func open(fs FS, dir string, rotate int64) (*Journal, error) {
	return OpenWith(dir, Options{FS: fs, SegmentBytes: rotate})
}

// Options say where a journal's files are.
type Options struct {
	FS           FS      // nil: the machine's
	SegmentBytes int64   // 0: 64 MiB
	Archive      Archive // nil: reads of archived segments fail with ErrArchive
}

// OpenWith is Open with options.
func OpenWith(dir string, o Options) (_ *Journal, err error) {
	fs := cmp.Or(o.FS, OS)
	if err := fs.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("create journal directory: %w", err)
	}
	ctx, stop := context.WithCancel(context.Background())
	j := &Journal{fs: newUnpackFS(ctx, fs, o.Archive), dir: dir, rotate: cmp.Or(o.SegmentBytes, segmentBytes), patience: patienceMs, closing: ctx.Done(), stop: stop}
	defer func() {
		if err != nil {
			stop()
			j.release()
		}
	}()
	if j.lock, err = fs.Lock(filepath.Join(dir, "LOCK")); err != nil {
		return nil, fmt.Errorf("lock journal: %w", err)
	}
	if err := purgeTail(fs, dir); err != nil {
		return nil, err
	}
	if err := j.load(); err != nil {
		return nil, err
	}
	if j.synced, err = openMark(fs, dir, syncedName); err != nil {
		return nil, err
	}
	if j.flushed, err = openMark(fs, dir, flushedName); err != nil {
		return nil, err
	}
	if err := j.syncDir(); err != nil { // the marks may be new
		return nil, err
	}
	if err := j.openTail(); err != nil {
		return nil, err
	}
	if err := j.renewTornMark(); err != nil {
		return nil, err
	}
	j.loadGroups()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.group()
	return j, nil
}

// purgeTail makes the last segment read as it is on disk (rule P1). Otherwise the replay would skip
// blocks that a failed sync has lost, and a snapshot would let the log forget them. Every other
// segment was synced before the next was created.
func purgeTail(fs FS, dir string) error {
	segs, err := segments(fs, dir)
	if err != nil {
		return err
	}
	if len(segs) == 0 {
		return pagecache.PurgeIn(fs, dir)
	}
	return pagecache.PurgeIn(fs, dir, filepath.Base(segs[len(segs)-1].path))
}

// openTail opens the last segment for appending, unless it is packed, as after Adopt.
func (j *Journal) openTail() error {
	if len(j.segs) == 0 {
		return nil
	}
	path := j.segs[len(j.segs)-1].path
	last, err := j.fs.Open(path)
	if err != nil {
		return fmt.Errorf("open journal segment: %w", err)
	}
	defer func() { _ = last.Close() }()
	if p, ok := last.(*packedFile); ok {
		j.size = p.size
		return nil
	}
	f, err := j.fs.Append(path)
	if err != nil {
		return fmt.Errorf("open journal segment: %w", err)
	}
	size, err := f.Size()
	if err != nil {
		f.Close()
		return fmt.Errorf("open journal segment: %w", err)
	}
	j.tail, j.size = f, size
	return nil
}

// Files is how many files the journal's blocks are in.
func (j *Journal) Files() int {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return len(j.segs)
}

// Settle waits for the indexes that are made in the background. Nothing may be appended
// meanwhile.
func (j *Journal) Settle() { j.sealing.Wait() }

// Dropped says what Open cut off; nil if nothing.
func (j *Journal) Dropped() *TornError { return j.dropped }

// Last returns the last block's sequence and digest; zeros for an empty
// journal.
func (j *Journal) Last() (seq uint64, digest ledger.Digest) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.seq, j.digest
}

// Append adds the next block; encoded are its bytes as wire.AppendBlock made
// them. Neither is kept or
// changed. A block that the journal has already (the Raft log is
// replayed after a restart) is skipped, after a comparison of its digest. Errors
// are *MismatchError, a gap in the sequence, and the first write error, which
// every later call returns too: what a failed write left behind is unknown.
//
// When Append returns, readers see the block, but it need not survive a crash
// of the machine: the Raft log is the durable copy, and whoever lets that go
// (a snapshot) calls Sync first.
func (j *Journal) Append(encoded []byte, b *wire.Block) error {
	j.mu.RLock() // this is the only goroutine that writes these
	err, seq, prev, size, linked := j.err, j.seq, j.digest, j.size, j.linked
	j.mu.RUnlock()
	if err != nil {
		return err
	}
	if len(encoded) > blockBytesMax {
		return fmt.Errorf("append block %d to the journal: it has %d bytes, at most %d", b.Seq, len(encoded), blockBytesMax)
	}
	if b.Seq <= seq {
		j.linked = false
		return j.Compare(b.Seq, b.Digest)
	}
	if b.Seq != seq+1 {
		return fmt.Errorf("append block %d to the journal: its last is %d", b.Seq, seq)
	}
	if !linked {
		// The first block after Open or after a replay could belong to another
		// history; its successors are the caller's own chain.
		want, err := wire.BlockDigest(prev, encoded)
		if err != nil {
			return fmt.Errorf("append block %d to the journal: %w", b.Seq, err)
		}
		if want != b.Digest {
			return &MismatchError{Seq: b.Seq, Have: want, Got: b.Digest}
		}
	}
	if j.tail == nil || size >= j.rotate && size > int64(headerSize) {
		if err := j.nextSegment(b.Seq, prev); err != nil {
			return j.fail(err)
		}
		size = j.size
	}
	if err := j.writeFrame(encoded); err != nil {
		return j.fail(fmt.Errorf("write journal block %d: %w", b.Seq, err))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.err != nil {
		return j.err
	}
	j.tailPart().add(b, size)
	j.size += int64(frameHeader + len(encoded))
	j.seq, j.digest, j.linked = b.Seq, b.Digest, true
	return nil
}

// copiedMax is the size up to which copying a block costs less than one more
// write. In small segments, as tests have them, it is less, so that both happen.
func (j *Journal) copiedMax() int { return int(min(16<<10, j.rotate/8)) }

// writeFrame writes a block behind its frame's header.
func (j *Journal) writeFrame(encoded []byte) error {
	j.frame = appendFrameHeader(j.frame[:0], encoded)
	rest := encoded
	if len(encoded) <= j.copiedMax() {
		j.frame, rest = append(j.frame, encoded...), nil
	}
	if _, err := j.tail.Write(j.frame); err != nil || rest == nil {
		return err
	}
	_, err := j.tail.Write(rest)
	return err
}

// Compare checks the digest of a block that the journal has, and returns a *MismatchError if it
// differs. It passes over an archived block, so that a server starts without its archive: the
// digest of the next block on this disk covers all before it, and the caller gets there.
func (j *Journal) Compare(seq uint64, digest ledger.Digest) error {
	s, err := j.shape()
	if err != nil {
		return err
	}
	if i := segmentOf(s.segs, seq); i >= 0 && i < len(s.segs)-1 {
		if stub, err := j.fs.stub(s.segs[i].path); stub != nil || err != nil {
			return err
		}
	}
	have, _, err := j.DigestOf(seq)
	if err != nil {
		return err
	}
	if have != digest {
		return &MismatchError{Seq: seq, Have: have, Got: digest}
	}
	return nil
}

// nextSegment makes the full segment durable and begins a new one.
func (j *Journal) nextSegment(first uint64, prev ledger.Digest) error {
	j.syncMu.Lock()
	defer j.syncMu.Unlock()
	if _, err := j.syncTail(0); err != nil {
		return err
	}
	if j.tail != nil {
		if err := j.synced.write(first - 1); err != nil {
			return err
		}
		if err := j.tail.Close(); err != nil {
			return fmt.Errorf("close journal segment: %w", err)
		}
		j.tail = nil
	}
	j.mu.Lock()
	spare := j.spare
	j.spare = nil
	j.mu.Unlock()
	seg := segment{path: filepath.Join(j.dir, segmentName(first)), first: first, part: newMemPart(spare)}
	f, err := j.fs.Create(seg.path)
	if err != nil {
		return fmt.Errorf("create journal segment: %w", err)
	}
	j.tail = f
	header := appendHeader(nil, first, prev)
	if _, err := f.Write(header); err != nil {
		return fmt.Errorf("write journal segment's header: %w", err)
	}
	if err := f.Sync(); err != nil {
		return fmt.Errorf("sync journal segment: %w", err)
	}
	if err := j.syncDir(); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if n := len(j.segs); n > 0 {
		m, full := j.tailPart(), &j.segs[n-1]
		path := full.path
		seg.before = full.before + uint64(m.entries)
		meta := indexMeta{first: full.first, size: j.size, blocks: uint32(len(m.blocks)), entries: m.entries, digest: prev}
		j.sealing.Go(func() { j.seal(n-1, path, meta, m) })
	}
	j.segs = append(j.segs, seg)
	j.size = int64(len(header))
	return nil
}

func (j *Journal) syncDir() error {
	if err := j.fs.SyncDir(j.dir); err != nil {
		return fmt.Errorf("sync journal directory: %w", err)
	}
	return nil
}

// fail keeps the first error.
func (j *Journal) fail(err error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.err == nil {
		j.err = err
	}
	return j.err
}

// Sync returns when every block appended before the call is on disk. The log may
// let go of them from then on: if one is damaged, Open fails. Appending and
// reading go on meanwhile; only an Append that begins a new segment waits. The
// first error ends the journal as Append's does.
func (j *Journal) Sync() error {
	j.syncMu.Lock()
	defer j.syncMu.Unlock()
	return j.sync()
}

func (j *Journal) sync() error {
	seq, err := j.syncTail(j.synced.seq)
	if err != nil || seq == j.synced.seq {
		return err
	}
	if err := j.synced.write(seq); err != nil {
		return j.fail(err)
	}
	return nil
}

// syncTail returns the last block that is on disk then; known is one that is. Two
// syncs of a file at once would not do: only one of them is told of an error.
func (j *Journal) syncTail(known uint64) (uint64, error) {
	j.mu.RLock()
	seq, err := j.seq, j.err
	j.mu.RUnlock()
	if err != nil {
		return 0, err
	}
	if j.tail == nil || seq == known {
		return known, nil
	}
	if err := j.tail.Sync(); err != nil {
		return 0, j.fail(fmt.Errorf("sync journal segment: %w", err))
	}
	return seq, nil
}

// Flush does the same while the log keeps the blocks: Open drops those that are
// damaged, to get them again, but a Scan knows that they had been on disk. An
// Append that begins a new segment waits for no more than it would have to write
// itself.
func (j *Journal) Flush() error {
	j.flushMu.Lock()
	defer j.flushMu.Unlock()
	j.syncMu.Lock()
	known := max(j.synced.seq, j.flushed.seq)
	seq, err := j.syncTail(known)
	j.syncMu.Unlock()
	if err != nil || seq == known {
		return err
	}
	if err := j.flushed.write(seq); err != nil {
		return j.fail(err)
	}
	return nil
}

// Close syncs and closes the journal. It must not be called while Append runs.
// A second call does nothing.
func (j *Journal) Close() error {
	j.flushMu.Lock()
	defer j.flushMu.Unlock()
	j.syncMu.Lock()
	defer j.syncMu.Unlock()
	err := j.sync()
	if errors.Is(err, ErrClosed) {
		return nil
	}
	j.mu.Lock()
	j.err = ErrClosed
	j.mu.Unlock()
	j.stop()
	j.sealing.Wait()
	return errors.Join(err, j.release())
}

func (j *Journal) release() error {
	var errs []error
	if j.tail != nil {
		errs = append(errs, j.tail.Close())
		j.tail = nil
	}
	errs = append(errs, j.synced.close(), j.flushed.close())
	if j.lock != nil {
		errs = append(errs, j.lock.Close())
		j.lock = nil
	}
	return errors.Join(errs...)
}
