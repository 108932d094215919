package transfer

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

const (
	pieceBytes = 8 << 20
	// A task's pieces take as much of hostd's memory as the task has paid for, within these bounds.
	windowMin, windowMax = 32 << 20, 64 << 20
	// pieceWeightMin keeps small pieces to 32 at once.
	pieceWeightMin = windowMax / 32
)

// pipeline moves pieces in parallel, within a fixed amount of memory, and finishes them in their order.
type pipeline struct {
	ctx    context.Context // ends with the first failure
	cancel context.CancelCauseFunc
	group  sync.WaitGroup
	window *semaphore.Weighted
	last   chan struct{} // closed when the latest piece is finished
	spare  chan []byte   // large buffers of finished pieces, which would otherwise pile up as garbage
}

// inParallel runs feed, which adds pieces, and waits for them. It returns the first error.
func (r *Run) inParallel(ctx context.Context, feed func(*pipeline) error) error {
	p := &pipeline{window: semaphore.NewWeighted(min(max(r.MemoryBytes, windowMin), windowMax)), last: make(chan struct{})}
	close(p.last)
	p.spare = make(chan []byte, windowMax/pieceBytes)
	p.ctx, p.cancel = context.WithCancelCause(ctx)
	defer p.cancel(nil)
	if err := feed(p); err != nil {
		p.cancel(err)
	}
	p.group.Wait()
	return context.Cause(p.ctx)
}

// buffer waits for room, and returns memory for the next piece. The caller passes it to add.
func (p *pipeline) buffer(size int64) ([]byte, error) {
	if err := p.window.Acquire(p.ctx, max(size, pieceWeightMin)); err != nil {
		return nil, err
	}
	if size >= pieceBytes && len(p.spare) > 0 {
		spare := <-p.spare
		if int64(len(spare)) == size {
			return spare, nil
		}
	}
	return make([]byte, size), nil
}

// release gives a piece's room back.
func (p *pipeline) release(buffer []byte) {
	if len(buffer) >= pieceBytes && p.ctx.Err() == nil {
		select {
		case p.spare <- buffer:
		default:
		}
	}
	p.window.Release(max(int64(len(buffer)), pieceWeightMin))
}

// add starts move at once. finish follows it, after the previous piece's finish.
func (p *pipeline) add(buffer []byte, move, finish func() error) {
	previous, done := p.last, make(chan struct{})
	p.last = done
	p.group.Go(func() {
		defer p.release(buffer)
		defer close(done)
		if err := move(); err != nil {
			p.cancel(err)
		}
		<-previous
		if p.ctx.Err() != nil {
			return
		}
		if err := finish(); err != nil {
			p.cancel(err)
		}
	})
}

// then adds a step that follows the pieces so far.
func (p *pipeline) then(finish func() error) error {
	empty, err := p.buffer(0)
	if err != nil {
		return err
	}
	p.add(empty, func() error { return nil }, finish)
	return nil
}
