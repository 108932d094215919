package mapper

import (
	"context"
	"fmt"
	"iter"
	"sync"
)

// hopelessAfter is how many inputs may fail before the first success. More point to a wrong path or command.
const hopelessAfter = 100

// Map is one run over the inputs that have no record in the output yet.
type Map struct {
	out       *output
	nextInput func() (input, error, bool)
	stopInput func()
	first     *input // the first one without a record; nil: there is none
	finished  bool

	mu     sync.Mutex
	proven bool              // some input has succeeded
	held   map[int64]*record // failures from before that; they aren't written unless an input succeeds
}

// Open locks an output file, and skips the inputs that it has records for.
func Open(inputs *Inputs, outputFile string) (*Map, error) {
	m := &Map{held: map[int64]*record{}}
	m.nextInput, m.stopInput = iter.Pull2(inputs.all)
	var err error
	m.out, err = openOutput(outputFile, m.nextInput)
	if err != nil {
		m.stopInput()
		return nil, err
	}
	first, err, ok := m.nextInput()
	if err != nil {
		_ = m.Close()
		return nil, err
	}
	if ok {
		m.first = &first
	}
	m.finished, m.proven = !ok, m.out.tally.Succeeded > 0
	return m, nil
}

// Job names the map's pool. It stays the same when a map is resumed, so that one budget covers all runs.
func (m *Map) Job() string { return m.out.job }

// Finished reports whether every input has a record.
func (m *Map) Finished() bool { return m.finished }

// Tally counts the records so far. It may be called while Run runs.
func (m *Map) Tally() Tally { return m.out.counts() }

// Close syncs and unlocks the output.
func (m *Map) Close() error {
	if m.stopInput != nil {
		m.stopInput()
	}
	return m.out.close(m.finished)
}

type work struct {
	position int64
	input
	earlier *record // its result from an earlier run; nil: it must be sent
}

// Run sends the remaining inputs to a pool, until all have a record or ctx ends. Call it once.
func (m *Map) Run(ctx context.Context, p Pool) error {
	s, err := newSender(p)
	if err != nil || m.finished {
		return err
	}
	defer s.client.CloseIdleConnections()
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	context.AfterFunc(ctx, m.out.wake)

	queue := make(chan work)
	readErr := make(chan error, 1)
	stopInput := m.stopInput
	m.stopInput = nil
	go func() { // Run doesn't wait for it: reading standard input can't be interrupted
		defer close(queue)
		defer stopInput()
		readErr <- m.feed(ctx, queue)
	}()
	var workers sync.WaitGroup
	for range p.InFlight {
		workers.Go(func() {
			if err := m.work(ctx, s, queue); err != nil {
				abort(err)
			}
		})
	}
	workers.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := <-readErr; err != nil {
		return err
	}
	if !m.proven {
		return m.hopeless()
	}
	m.finished = true
	return nil
}

// feed queues the inputs, no further ahead of the output than memory allows.
func (m *Map) feed(ctx context.Context, queue chan<- work) error {
	earlier := m.out.takeEarlier()
	in := *m.first
	for position := m.out.next; ; position++ {
		w := work{position: position, input: in}
		if r := parseRecord(earlier[position]); r != nil && r.matches(&in) {
			w.earlier = r
		}
		delete(earlier, position)
		m.out.awaitRoom(ctx, position)
		select {
		case queue <- w:
		case <-ctx.Done():
			return nil
		}
		next, err, ok := m.nextInput()
		if err != nil || !ok {
			return err
		}
		in = next
	}
}

func (m *Map) work(ctx context.Context, s *sender, queue <-chan work) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case w, ok := <-queue:
			if !ok {
				return nil
			}
			r := w.earlier
			var err error
			if r == nil {
				r, err = s.process(ctx, &w.input)
			}
			if err == nil {
				err = m.store(w.position, r)
			}
			if err != nil {
				return err
			}
		}
	}
}

// store writes a record. It holds failures back until some input has succeeded, so that a run with a wrong
// path or command leaves nothing to clean up.
func (m *Map) store(position int64, r *record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.proven = m.proven || r.Error == ""
	m.held[position] = r
	if !m.proven && len(m.held) >= hopelessAfter {
		return m.hopeless()
	}
	if !m.proven {
		return nil
	}
	for position, r := range m.held {
		delete(m.held, position)
		if err := m.out.add(position, r); err != nil {
			return fmt.Errorf("write the output: %w", err)
		}
	}
	return nil
}

func (m *Map) hopeless() error {
	var first *record
	firstAt := int64(0)
	for position, r := range m.held {
		if first == nil || position < firstAt {
			first, firstAt = r, position
		}
	}
	return fmt.Errorf("no input has succeeded and %d failed, so none was recorded; %s: %s", len(m.held), first.name(), first.Error)
}
