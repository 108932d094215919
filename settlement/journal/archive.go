package journal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

// Archive is cheaper storage for old segments. The journal never deletes from it.
type Archive interface {
	// Put stores all of r durably, or nothing.
	Put(ctx context.Context, name string, r io.Reader) error
	// OpenRange reads length bytes from an offset on.
	OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)
}

// ErrArchive says that a read needs an archived segment and didn't get it.
var ErrArchive = errors.New("old history can't be fetched from the archive")

const (
	fetchTimeout = time.Minute
	fetchTries   = 3
)

type fetchedKey struct{}

// CountFetches returns a context whose reads add up the bytes that they fetch from the archive.
func CountFetches(ctx context.Context) (context.Context, *atomic.Int64) {
	n := new(atomic.Int64)
	return context.WithValue(ctx, fetchedKey{}, n), n
}

// fetch fills into from a file of the archive.
func (u *unpackFS) fetch(ctx context.Context, name string, into []byte, offset int64) (err error) {
	if u.archive == nil {
		return fmt.Errorf("%w: %s is needed, and no archive is configured", ErrArchive, name)
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	defer context.AfterFunc(u.ctx, cancel)()
	for range fetchTries {
		var r io.ReadCloser
		if r, err = u.archive.OpenRange(ctx, name, offset, int64(len(into))); err != nil {
			continue
		}
		_, err = io.ReadFull(r, into)
		if err = errors.Join(err, r.Close()); err != nil {
			continue
		}
		if n, ok := ctx.Value(fetchedKey{}).(*atomic.Int64); ok {
			n.Add(int64(len(into)))
		}
		return nil
	}
	return fmt.Errorf("%w: %s: %s", ErrArchive, name, err.Error()) // not wrapped: it may be io.EOF
}

// probe checks an archived segment's last chunk.
func (u *unpackFS) probe(ctx context.Context, path string, c *contents) error {
	p := packedFile{contents: c, fs: u, ctx: ctx, path: path, archived: true}
	return p.decode(c.count() - 1)
}

// ProbeArchive checks that the archive still has every archived segment, by reading its end.
func (j *Journal) ProbeArchive(ctx context.Context) error {
	s, err := j.shape()
	for i := 0; i < len(s.segs) && err == nil; i++ {
		var c *contents
		if c, err = j.fs.stub(s.segs[i].path); c != nil {
			err = j.fs.probe(ctx, s.segs[i].path, c)
		}
	}
	return err
}
