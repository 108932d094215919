package journal

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"path/filepath"
)

// Archived is what a server keeps of an archived segment: its two files, byte for byte.
type Archived struct{ Stub, Index []byte }

// ArchivedAt returns the archived segment that begins with a block; nil if there is none.
func (j *Journal) ArchivedAt(first uint64) (*Archived, error) {
	s, err := j.shape()
	i := segmentOf(s.segs, first)
	if err != nil || i < 0 || s.segs[i].first != first {
		return nil, err
	}
	path := s.segs[i].path
	if c, err := j.fs.stub(path); c == nil {
		return nil, err
	}
	var a Archived
	if a.Stub, err = j.fs.ReadFile(path); err != nil {
		return nil, err
	}
	a.Index, err = j.fs.ReadFile(indexPath(path))
	return &a, err
}

// Adopt begins a new server's journal with another's archived segments, which next returns as
// ArchivedAt does. Each must continue the one before and be in this server's archive. It returns
// how many it took; after an error or a crash the journal is sound up to there. A journal that
// ends in blocks of its own is left alone.
func Adopt(ctx context.Context, dir string, o Options, next func(first uint64) (*Archived, error)) (int, error) {
	fs := newUnpackFS(ctx, cmp.Or(o.FS, OS), o.Archive)
	if err := fs.MkdirAll(dir); err != nil {
		return 0, err
	}
	lock, err := fs.Lock(filepath.Join(dir, "LOCK"))
	if err != nil {
		return 0, err
	}
	defer func() { _ = lock.Close() }()
	segs, err := segments(fs, dir)
	if err != nil {
		return 0, err
	}
	prev := &contents{}
	if len(segs) > 0 {
		if prev, err = fs.stub(segs[len(segs)-1].path); prev == nil {
			return 0, err
		}
	}
	for n := 0; ; n++ {
		a, err := next(prev.last + 1)
		if err != nil || a == nil {
			return n, err
		}
		if prev, err = a.store(ctx, fs, dir, prev); err != nil {
			return n, err
		}
	}
}

// store checks the segment and writes its files.
func (a *Archived) store(ctx context.Context, fs *unpackFS, dir string, prev *contents) (*contents, error) {
	path := filepath.Join(dir, segmentName(prev.last+1))
	c, err := readContents(bytes.NewReader(a.Stub), int64(len(a.Stub)), path)
	if err != nil {
		return nil, err
	}
	if !bytes.HasPrefix(a.Stub, []byte(stubMagic)) || c.last <= prev.last || !bytes.Equal(c.head[:], appendHeader(nil, prev.last+1, prev.digest)) {
		return nil, fmt.Errorf("the other server's %s doesn't continue block %d", filepath.Base(path), prev.last)
	}
	// The stub makes the segment part of this journal, so it is written last. Otherwise a crash could leave a segment
	// without its index, or one whose blocks this server's archive doesn't have.
	if err := fs.probe(ctx, path, c); err != nil {
		return nil, err
	}
	if err := replaceBytes(fs, indexPath(path), a.Index); err != nil {
		return nil, err
	}
	return c, replaceBytes(fs, path, a.Stub)
}
