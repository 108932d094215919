package image

import (
	"context"
	"errors"
	"io"
)

// streams reports whether a layer is unpacked while it arrives, so that it needs room only once. Smaller
// layers are stored first, which lets their downloads resume after a restart of hostd.
func (s *Store) streams(l layerSource) bool {
	return l.partial != "" && (l.archive || l.size > s.cfg.LimitBytes/8)
}

// stream returns a layer's bytes as they arrive, across broken connections. The reader ends with an error
// instead of io.EOF if they don't have the layer's digest.
func (s *Store) stream(ctx context.Context, f *flight, l layerSource) io.ReadCloser {
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.CloseWithError(s.newTransfer(f, l, w).run(ctx))
	}()
	return &layerStream{PipeReader: r, cancel: cancel, done: done}
}

type layerStream struct {
	*io.PipeReader
	cancel func()
	done   chan struct{}
}

// Close ends the transfer and waits for it.
func (l *layerStream) Close() error {
	l.cancel()
	err := l.PipeReader.Close()
	<-l.done
	return err
}

// openRest opens what is missing of a transfer. A stream can't start again, so it skips the bytes that it has
// if the server sends no ranges. alive is called while that makes progress.
func (d *transfer) openRest(ctx context.Context, alive func()) (io.ReadCloser, error) {
	body, err := d.open(ctx, d.have)
	if d.f != nil || !errors.Is(err, errNoRange) {
		return body, err
	}
	body, err = d.open(ctx, 0)
	if err != nil {
		return nil, err
	}
	for left := d.have; left > 0; {
		n, err := io.CopyN(io.Discard, body, min(left, chunkBytes))
		if err == nil {
			err = d.count(n)
		}
		if err != nil {
			return nil, errors.Join(err, body.Close())
		}
		left -= n
		alive()
	}
	return body, nil
}
