package journal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// unpackFS opens segments and their indexes as plain files, whatever form they have.
type unpackFS struct {
	FS
	ctx     context.Context // ends fetches
	archive Archive         // nil: none
	decoder func() (*zstd.Decoder, error)
}

func newUnpackFS(ctx context.Context, fs FS, archive Archive) *unpackFS {
	return &unpackFS{fs, ctx, archive, sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderMaxMemory(2*chunkSize))
	})}
}

// Open implements FS.
func (u *unpackFS) Open(path string) (Reader, error) {
	f, err := u.FS.Open(path)
	if err != nil {
		return nil, err
	}
	if ext := filepath.Ext(path); ext != ".jl" && ext != ".jx" {
		return f, nil
	}
	var head [len(stubMagic)]byte
	if _, err := f.ReadAt(head[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, errors.Join(err, f.Close())
	}
	archived := string(head[:]) == stubMagic
	if !archived && string(head[:len(zstdMagic)]) != zstdMagic {
		return f, nil
	}
	p, err := u.unpack(f, path)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	p.archived = archived
	return p, nil
}

func (u *unpackFS) unpack(f Reader, path string) (*packedFile, error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	c, err := readContents(f, size, path)
	return &packedFile{contents: c, fs: u, ctx: u.ctx, path: path, file: f}, err
}

// stub returns the table of an archived segment; nil if the segment is on this disk.
func (u *unpackFS) stub(path string) (*contents, error) {
	f, err := u.Open(path)
	if err != nil {
		return nil, err
	}
	if p, ok := f.(*packedFile); ok && p.archived {
		return p.contents, f.Close()
	}
	return nil, f.Close()
}

// readAheadMax is the most chunks in one request to the archive.
const readAheadMax = 64

// packedFile reads the plain bytes of a packed file, for one goroutine.
type packedFile struct {
	*contents
	fs       *unpackFS
	ctx      context.Context
	path     string
	file     Reader
	archived bool

	frames   []byte // of the chunks from..to
	from, to int
	plain    []byte // of one chunk; empty: none
	chunk    int
}

// Size implements Reader.
func (p *packedFile) Size() (int64, error) { return p.size, nil }

// Close implements Reader.
func (p *packedFile) Close() error { return p.file.Close() }

// ReadAt implements Reader. It returns io.EOF only at the plain file's end: a file or a transfer
// that is cut short must not pass for the end of the history.
func (p *packedFile) ReadAt(into []byte, off int64) (n int, err error) {
	if p.archived && off+int64(len(into)) <= int64(headerSize) {
		return copy(into, p.head[off:]), nil
	}
	for n < len(into) {
		at := off + int64(n)
		if at >= p.size {
			return n, io.EOF
		}
		if err := p.decode(int(at / chunkSize)); err != nil {
			return n, err
		}
		n += copy(into[n:], p.plain[at%chunkSize:])
	}
	return n, nil
}

func (p *packedFile) decode(chunk int) error {
	if len(p.plain) > 0 && p.chunk == chunk {
		return nil
	}
	p.plain = p.plain[:0]
	if chunk < p.from || chunk >= p.to {
		if err := p.load(chunk); err != nil {
			return err
		}
	}
	base := p.start(p.from)
	frame := p.frames[p.start(chunk)-base : p.start(chunk+1)-base]
	if !p.matches(chunk, frame) {
		return p.corrupt(chunk, "a compressed chunk has a wrong SHA-256")
	}
	d, err := p.fs.decoder()
	if err != nil {
		return err
	}
	plain, err := d.DecodeAll(frame, p.plain)
	if err != nil || int64(len(plain)) != min(chunkSize, p.size-int64(chunk)*chunkSize) {
		return p.corrupt(chunk, "a compressed chunk doesn't decode to its size")
	}
	p.plain, p.chunk = plain, chunk
	return nil
}

// load reads a chunk's frame. While a reader goes through an archived file, each request
// brings twice as many as the last.
func (p *packedFile) load(chunk int) (err error) {
	to := chunk + 1
	if had := p.to - p.from; p.archived && chunk >= p.to && chunk < p.to+had {
		to = min(chunk+min(2*had, readAheadMax), p.count())
	}
	frames := make([]byte, p.start(to)-p.start(chunk))
	if p.archived {
		err = p.fs.fetch(p.ctx, p.objectName(p.path), frames, p.start(chunk))
	} else if _, err = p.file.ReadAt(frames, p.start(chunk)); errors.Is(err, io.EOF) {
		err = p.corrupt(chunk, "a compressed chunk is beyond the file")
	}
	if err == nil {
		p.frames, p.from, p.to = frames, chunk, to
	}
	return err
}

func (p *packedFile) corrupt(chunk int, reason string) error {
	if p.archived {
		reason += fmt.Sprintf(" in the archive's %q", p.objectName(p.path))
	}
	return &CorruptError{File: p.path, Offset: int64(chunk) * chunkSize, Reason: reason}
}
