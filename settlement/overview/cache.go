package overview

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"
)

// timing says how long answers of other processes are used and waited for.
type timing struct {
	fresh     time.Duration // an answer is used without asking again; longer if it took long
	stale     time.Duration // after that, it still stands in for a late one
	wait      time.Duration // for an answer
	waitStale time.Duration // for an answer, if a stale one can stand in
}

var defaultTiming = timing{fresh: time.Second, stale: 10 * time.Second, wait: time.Second, waitStale: 30 * time.Millisecond}

const (
	fetchTimeout = 5 * time.Second
	// restFactor keeps a costly question, such as for 10,000 nodes, to a tenth of Nomad's time.
	restFactor = 10
	keysMax    = 2048
)

var errSlow = errors.New("no answer within a second")

// cache shares one fetch for each key among all callers. A fetch goes on when they stop
// waiting, so that a later caller gets its answer. Values are shared and may not be changed.
type cache[K comparable, V any] struct {
	mu      sync.Mutex
	entries map[K]*entry[V]
	swept   time.Time
}

type entry[V any] struct {
	last, running *fetch[V] // either may be nil
}

type fetch[V any] struct {
	began time.Time
	done  chan struct{} // the fields below are set before it closes

	value   V
	err     error
	expires time.Time
}

// future waits for an answer. Its time runs from the start of the fetch, so several futures
// that were made together wait no longer than one.
type future[V any] func(context.Context) (V, error)

// ask starts a fetch unless one runs or the last is fresh.
func (c *cache[K, V]) ask(t timing, key K, get func(context.Context) (V, error)) future[V] {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	e := c.entry(t, key, now)
	if e.last != nil && now.Before(e.last.expires) {
		return e.last.result
	}
	if e.running == nil {
		e.running = &fetch[V]{began: now, done: make(chan struct{})}
		go c.run(t, e, e.running, get)
	}
	running, fallback, wait := e.running, &fetch[V]{err: errSlow}, t.wait
	if e.last != nil && now.Sub(e.last.expires) < t.stale {
		fallback, wait = e.last, t.waitStale
	}
	return func(ctx context.Context) (V, error) {
		select {
		case <-running.done:
		case <-time.After(wait - time.Since(running.began)):
		case <-ctx.Done():
		}
		select {
		case <-running.done:
			return running.result(ctx)
		default:
			return fallback.result(ctx)
		}
	}
}

func (f *fetch[V]) result(context.Context) (V, error) { return f.value, f.err }

// entry finds or adds a key's entry, and drops old ones; c.mu is held.
func (c *cache[K, V]) entry(t timing, key K, now time.Time) *entry[V] {
	if full := len(c.entries) > keysMax; full || now.Sub(c.swept) > t.stale {
		c.swept = now
		maps.DeleteFunc(c.entries, func(_ K, e *entry[V]) bool {
			return e.running == nil && (full || now.Sub(e.last.expires) > t.stale)
		})
	}
	if c.entries == nil {
		c.entries = map[K]*entry[V]{}
	}
	if c.entries[key] == nil {
		c.entries[key] = &entry[V]{}
	}
	return c.entries[key]
}

func (c *cache[K, V]) run(t timing, e *entry[V], f *fetch[V], get func(context.Context) (V, error)) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()
	fresh := t.fresh
	f.value, f.err = get(ctx)
	if f.err == nil && fresh > 0 {
		fresh = max(fresh, min(restFactor*time.Since(f.began), 2*t.stale))
	}
	f.expires = time.Now().Add(fresh)
	c.mu.Lock()
	defer c.mu.Unlock()
	e.last, e.running = f, nil
	close(f.done)
}
