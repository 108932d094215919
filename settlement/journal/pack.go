package journal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

const (
	// plainSegments is how many of the newest segments stay plain: most reads go there.
	plainSegments = 2
	// partialName is the file that is about to replace another. The next one overwrites what a
	// crash has left.
	partialName   = "partial"
	uploadTimeout = 30 * time.Minute
)

// Compress compresses the full segments but the newest, in a quarter of one processor's time. Appending and reading go on,
// also after an error. Only one of Compress, MoveToArchive and Close may run at a time. Replacements share the file
// partialName, so two at once could put one segment's bytes under another's name.
func (j *Journal) Compress(ctx context.Context) error {
	slow := throttler{began: time.Now(), closing: ctx.Done()}
	for ; ctx.Err() == nil; j.compressed++ {
		seg, meta, ok := j.packable(j.compressed)
		if !ok {
			return nil
		}
		if err := j.compress(seg.path, meta, slow.throttle); err != nil {
			return fmt.Errorf("compress %q: %w", seg.path, err)
		}
	}
	return ctx.Err()
}

// packable returns a segment if it is old enough to be packed and its index is on disk.
func (j *Journal) packable(i int) (segment, indexMeta, bool) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	if j.err == nil && i < len(j.segs)-plainSegments {
		if d, ok := j.segs[i].part.(*diskPart); ok {
			return j.segs[i], d.meta, true
		}
	}
	return segment{}, indexMeta{}, false
}

func (j *Journal) compress(path string, meta indexMeta, throttle func() error) error {
	plain, err := j.fs.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = plain.Close() }()
	if _, packed := plain.(*packedFile); packed {
		return nil
	}
	return replaceFile(j.fs, path, func(w io.Writer) error { return writeCompressed(w, plain, meta, throttle) }, func(written Reader) error {
		p, err := j.fs.unpack(written, path)
		if err != nil {
			return err
		}
		return sameBytes(plain, io.NewSectionReader(p, 0, p.size), throttle)
	})
}

// MoveToArchive moves the compressed segments that end before a time, and
// returns how many those were. Their indexes stay, compressed.
func (j *Journal) MoveToArchive(ctx context.Context, before ledger.Time) (moved int, _ error) {
	for ; j.fs.archive != nil && j.archived < j.compressed; j.archived++ {
		seg, meta, ok := j.packable(j.archived)
		if !ok || j.begun(j.archived+1) >= before {
			break
		}
		stub, err := j.fs.stub(seg.path)
		if stub != nil {
			continue
		}
		if err == nil {
			err = j.probePrevious(ctx)
		}
		if err == nil {
			err = j.move(ctx, seg, meta)
		}
		if err != nil {
			return moved, fmt.Errorf("move %q to the archive: %w", seg.path, err)
		}
		moved++
	}
	return moved, nil
}

// probePrevious checks that the archive has the segment that was moved last. An archive without it is
// another one, such as the bare mount point of the right one.
func (j *Journal) probePrevious(ctx context.Context) error {
	for i := j.archived - 1; i >= 0; i-- {
		seg, _, ok := j.packable(i)
		if !ok {
			continue
		}
		stub, err := j.fs.stub(seg.path)
		if err != nil {
			return err
		}
		if stub != nil {
			return j.fs.probe(ctx, seg.path, stub)
		}
	}
	return nil
}

// move replaces a segment with its stub, once its blocks are checked and the archive has
// returned every byte. The stub overwrites this server's only copy. Damage that these checks missed would show only when an
// old bill or an audit needs the blocks.
func (j *Journal) move(ctx context.Context, seg segment, meta indexMeta) error {
	slow := throttler{began: time.Now(), closing: ctx.Done()}
	s, err := scanSegment(j.fs, seg)
	if err != nil {
		return err
	}
	if _, err := s.chain(seg, false, func(Frame) error { return slow.throttle() }); err != nil {
		return err
	}
	if s.digest != meta.digest {
		return &CorruptError{File: seg.path, Offset: s.end, Reason: fmt.Sprintf("the file ends with digest %x, want %x", s.digest, meta.digest)}
	}
	j.rebuilding.Lock()
	err = j.compress(indexPath(seg.path), meta, slow.throttle)
	j.rebuilding.Unlock()
	if err != nil {
		return err
	}
	f, err := j.fs.FS.Open(seg.path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	p, err := j.fs.unpack(f, seg.path)
	if err != nil {
		return err
	}
	name := p.objectName(seg.path)
	if err := upload(ctx, j.fs.archive, name, f); err != nil {
		return err
	}
	return replaceBytes(j.fs, seg.path, append([]byte(stubMagic+name+"\n"), p.encode()...))
}

// upload stores a file and reads it back. It does so even if another server has stored the same
// file: that server may have crashed before its copy was durable.
func upload(ctx context.Context, to Archive, name string, f Reader) error {
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	size, err := f.Size()
	if err != nil {
		return err
	}
	if err := to.Put(ctx, name, io.NewSectionReader(f, 0, size)); err != nil {
		return err
	}
	back, err := to.OpenRange(ctx, name, 0, size)
	if err != nil {
		return err
	}
	return errors.Join(sameBytes(f, back, ctx.Err), back.Close())
}

// replaceFile replaces a file so that a crash leaves the old or the new one, whole. check, unless
// nil, reads the new one first. Readers that have the old one open go on with that.
func replaceFile(fs FS, path string, write func(io.Writer) error, check func(Reader) error) error {
	dir := filepath.Dir(path)
	partial := filepath.Join(dir, partialName)
	if err := fs.Remove(partial); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	f, err := fs.Create(partial)
	if err != nil {
		return err
	}
	// The content is synced before the rename. In the other order, a power cut could leave the name on an empty file, with
	// the old file gone.
	if err = errors.Join(write(f), f.Sync(), f.Close()); err == nil && check != nil {
		var written Reader
		if written, err = fs.Open(partial); err == nil {
			err = errors.Join(check(written), written.Close())
		}
	}
	if err == nil {
		err = fs.Rename(partial, path)
	}
	if err != nil {
		return errors.Join(err, fs.Remove(partial))
	}
	return fs.SyncDir(dir)
}

func replaceBytes(fs FS, path string, content []byte) error {
	return replaceFile(fs, path, func(w io.Writer) error { _, err := w.Write(content); return err }, nil)
}
