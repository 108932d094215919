package hostd

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"sync"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"

	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/driver/spool"
	"github.com/joulecloud/joule/settlement/wire"
)

// A todo is a lease to close because its task never ran. It is on disk until a
// settlement server has answered.
type todo struct {
	TaskID string `json:"task_id"`
	// Lease is 0 where it isn't known whether a lease was opened: it is closed by
	// what it would have been opened for. It is never asked for again: whoever opens
	// a lease takes the devices over from the task's next invocation.
	Lease       wire.LeaseID `json:"lease,omitempty"`
	AllocID     string       `json:"alloc_id,omitempty"`
	Task        string       `json:"task,omitempty"`
	Invocation  string       `json:"invocation,omitempty"`
	NotBeforeMs int64        `json:"not_before_ms,omitempty"` // Unix
	NotFound    bool         `json:"not_found,omitempty"`     // when it was first asked for; see lateWait
}

const (
	todoWait     = 10 * time.Second // for one answer
	todoPauseMin = 200 * time.Millisecond
	todoPauseMax = 30 * time.Second
	// lateWait is how long a request to open a lease may still be on its way, in a
	// server that was paused or a proxy: a server takes one that was signed up to five
	// minutes ago, by a clock that is up to five minutes off.
	lateWait = 10 * time.Minute
)

// todos are the leases to close, by task.
type todos struct {
	spool    *spool.Spool
	sessions *session.Sessions
	now      func() time.Time
	log      *slog.Logger
	wake     chan struct{}

	mu      sync.Mutex
	pending map[string]todo
	doing   sync.Mutex // held while one is being done

	expected []todo // of an earlier hostd; see expect
}

func newTodos(sp *spool.Spool, now func() time.Time, log *slog.Logger) (*todos, error) {
	td := &todos{spool: sp, now: now, log: log, wake: make(chan struct{}, 1), pending: map[string]todo{}}
	stored, err := sp.Todos()
	if err != nil {
		return nil, err
	}
	for _, s := range stored {
		var t todo
		if err := json.Unmarshal(s.Value, &t); err != nil {
			log.Error("note of a lease to close can't be read", "key", s.Key, "error", err)
			continue
		}
		if s.Key == expectKey(t.TaskID) {
			td.expected = append(td.expected, t)
			continue
		}
		td.pending[s.Key] = t
	}
	return td, nil
}

func expectKey(taskID string) string { return "expect/" + taskID }

// expect has it on disk that a lease is about to be opened for a task whose
// record may not outlive a power failure yet. Only a later hostd reads it.
func (td *todos) expect(t todo) error {
	b, err := json.Marshal(t)
	if err != nil {
		return err
	}
	return td.spool.PutTodo(spool.Todo{Key: expectKey(t.TaskID), Value: b})
}

// met drops the word of a lease that was expected: the task's record is on disk,
// or there is no lease.
func (td *todos) met(taskID string) {
	if err := td.spool.DeleteTodo(expectKey(taskID)); err != nil {
		td.log.Error("note of an expected lease can't be deleted", "task", taskID, "error", err)
	}
}

// adopt closes the leases that an earlier hostd expected for tasks that aren't
// there. outlast has the record of one that is there on disk.
func (td *todos) takeUp(outlast func(taskID string) bool) {
	for _, t := range td.expected {
		if !outlast(t.TaskID) {
			t.NotBeforeMs = td.now().Add(orphanWait).UnixMilli()
			td.add(t)
			td.met(t.TaskID)
		}
	}
	td.expected = nil
}

// add notes a lease to close. It is kept in memory even if the disk is full.
func (td *todos) add(t todo) {
	b, err := json.Marshal(t)
	if err == nil {
		err = td.spool.PutTodo(spool.Todo{Key: t.TaskID, Value: b})
	}
	if err != nil {
		td.log.Error("note of a lease to close can't be stored", "task", t.TaskID, "lease", t.Lease, "error", err)
	}
	td.mu.Lock()
	td.pending[t.TaskID] = t
	td.mu.Unlock()
	select {
	case td.wake <- struct{}{}:
	default:
	}
}

// cancel drops the note of a task that is started again. One being done is
// waited for.
func (td *todos) cancel(taskID string) {
	td.mu.Lock()
	_, ok := td.pending[taskID]
	td.mu.Unlock()
	if !ok {
		return
	}
	td.doing.Lock()
	defer td.doing.Unlock()
	td.drop(taskID)
}

func (td *todos) drop(taskID string) {
	if err := td.spool.DeleteTodo(taskID); err != nil {
		td.log.Error("note of a closed lease can't be deleted", "task", taskID, "error", err)
	}
	td.mu.Lock()
	delete(td.pending, taskID)
	td.mu.Unlock()
}

// run works on the notes until ctx ends.
func (td *todos) run(ctx context.Context) {
	pause := todoPauseMin
	for {
		td.mu.Lock()
		next := time.Hour
		var due []todo
		for _, t := range td.pending {
			// A note that waits for longer than any does was made before the clock
			// was stepped back.
			if wait := time.UnixMilli(t.NotBeforeMs).Sub(td.now()); wait > 0 && wait <= lateWait {
				next = min(next, wait)
				continue
			}
			due = append(due, t)
		}
		td.mu.Unlock()
		failed := false
		for _, t := range due {
			err := td.do(ctx, t.TaskID)
			failed = failed || err != nil
			var unavailable *session.UnavailableError
			if errors.As(err, &unavailable) {
				break // the others can wait as well
			}
		}
		if failed {
			next = min(next, pause)
			pause = min(2*pause, todoPauseMax)
		} else {
			pause = todoPauseMin
		}
		timer := time.NewTimer(next)
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-td.wake:
			timer.Stop()
		case <-timer.C:
		}
	}
}

// do closes one lease. After an error it is to be tried again.
func (td *todos) do(ctx context.Context, taskID string) error {
	td.doing.Lock()
	defer td.doing.Unlock()
	td.mu.Lock()
	t, ok := td.pending[taskID]
	td.mu.Unlock()
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, todoWait)
	defer cancel()
	err := td.close(ctx, t)
	switch reason := refusal(err); {
	case err == nil:
		td.log.Info("lease of a task that never ran closed", "task", t.TaskID, "lease", t.Lease)
	case reason == joulev1.ErrorReason_ERROR_REASON_NOT_FOUND && t.Lease == 0 && !t.NotFound:
		td.log.Info("lease of a task that never ran not found, will ask once more", "task", t.TaskID, "after", lateWait)
		t.NotFound, t.NotBeforeMs = true, td.now().Add(lateWait).UnixMilli()
		td.add(t)
		return nil
	case reason == joulev1.ErrorReason_ERROR_REASON_NOT_FOUND, reason == joulev1.ErrorReason_ERROR_REASON_CLOSED,
		reason == joulev1.ErrorReason_ERROR_REASON_FORBIDDEN: // it is another host's
		td.log.Info("lease of a task that never ran needs no closing", "task", t.TaskID, "lease", t.Lease, "message", err)
	default:
		// Whatever else is refused, as for a clock that was stepped or by a server that
		// is too old to know leases by their tasks, says nothing of the lease.
		td.log.Warn("lease of a task that never ran not closed yet", "task", t.TaskID, "lease", t.Lease, "error", err)
		return err
	}
	td.drop(taskID)
	return nil
}

// refusal is the reason that a server gave; unspecified: none did.
func refusal(err error) joulev1.ErrorReason {
	var refused *session.RefusedError
	if errors.As(err, &refused) {
		return refused.Reason
	}
	return joulev1.ErrorReason_ERROR_REASON_UNSPECIFIED
}

func (td *todos) close(ctx context.Context, t todo) error {
	if t.Lease == 0 {
		return td.sessions.CloseLeaseFor(ctx, t.AllocID, t.Task, t.Invocation)
	}
	return td.sessions.CloseLease(ctx, t.Lease)
}
