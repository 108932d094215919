package shim

import (
	"fmt"
	"path/filepath"

	"github.com/joulecloud/joule/driver/shared"
)

// Term holds the time until which a fenced task may run. hostd sets it, and the shim
// freezes the task at that time even if hostd hangs or is gone. It is safe for concurrent
// use.
// Its end is on CLOCK_BOOTTIME, which goes on while the machine is suspended. On CLOCK_MONOTONIC, a task would wake up with
// time left on a slot lease that has long expired for the servers.
type Term struct{ n *shared.Numbers }

// Indexes of a Term's shared numbers.
const (
	termUntil   = iota // ns of CLOCK_BOOTTIME; 0: the task isn't fenced now
	termStopped        // CLOCK_MONOTONIC: when the shim had frozen the task; 0: it hasn't
)

// OpenTerm opens the term of the task in dir, and makes it where there is none.
func OpenTerm(dir string) (*Term, error) {
	n, err := shared.Open(filepath.Join(dir, TermFile))
	if err != nil {
		return nil, fmt.Errorf("open the task's term: %w", err)
	}
	return &Term{n}, nil
}

// Until is the end of the term, in ns of CLOCK_BOOTTIME; 0: the task isn't fenced now.
func (t *Term) Until() int64 { return t.n.Get(termUntil) }

// Set sets the end of the term.
func (t *Term) Set(until int64) error { return t.store(termUntil, until) }

// StoppedAt returns when the shim froze the task, on CLOCK_MONOTONIC, or 0 if it hasn't
// since the last Thawed.
func (t *Term) StoppedAt() int64 { return t.n.Get(termStopped) }

// Thawed clears StoppedAt. Call it right before thawing the task.
func (t *Term) Thawed() error { return t.store(termStopped, 0) }

func (t *Term) store(i int, v int64) error {
	if err := t.n.Set(i, v); err != nil {
		return fmt.Errorf("store the task's term: %w", err)
	}
	return nil
}
