package relay

import (
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/traffic"
	"github.com/joulecloud/joule/settlement/tunnel"
)

// lapsedEvery is how often the relay checks an expired term for renewal. The task's streams
// are closed by then, and each new stream checks the term itself.
const lapsedEvery = 100 * time.Millisecond

// tasks holds this host's tasks that have a service, and their streams.
type tasks struct {
	log     *slog.Logger
	limit   bandwidth
	boot    func() int64  // CLOCK_BOOTTIME in ns
	drained chan struct{} // has one element after a draining task's last stream has ended

	mu      sync.Mutex
	all     map[uint64]*task // by lease
	changed chan struct{}    // closed and replaced at each update from hostd
}

// task is a served task, as hostd last reported it.
type task struct {
	hostapi.ServedTask
	pid     func() (int, error)
	term    *shim.Term   // nil: it may be reached for as long as it runs
	boot    func() int64 // the clock of term
	traffic *traffic.Counter
	streams map[*stream]bool
	gone    chan struct{} // closed once it isn't served any more
}

// stream is a user's connection to a task, both ends of it.
type stream struct{ user, task net.Conn }

func newTasks(log *slog.Logger) *tasks {
	return &tasks{log: log, boot: machine.Boot, drained: make(chan struct{}, 1), all: map[uint64]*task{}, changed: make(chan struct{})}
}

// replace sets the tasks that may be served. It closes the streams of tasks that have lost
// their slot, are frozen or are gone, except while they drain.
func (ts *tasks) replace(now []hostapi.ServedTask) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	before := ts.all
	ts.all = map[uint64]*task{}
	for _, s := range now {
		t := before[s.Lease]
		if t != nil && t.ServedTask == s {
			ts.all[s.Lease] = t
			delete(before, s.Lease)
			continue
		}
		ts.all[s.Lease] = ts.newTask(s)
	}
	for _, t := range before {
		close(t.gone)
		if next := ts.all[t.Lease]; next != nil && next.inheritsStreams(t) {
			next.streams = t.streams
			continue
		}
		t.abortStreams()
	}
	close(ts.changed)
	ts.changed = make(chan struct{})
}

func (ts *tasks) newTask(s hostapi.ServedTask) *task {
	t := &task{ServedTask: s, pid: shim.PidIn(s.Dir), boot: ts.boot, streams: map[*stream]bool{}, gone: make(chan struct{})}
	if !t.holdsSlot() {
		return t
	}
	var err error
	if t.traffic, err = traffic.Open(s.Dir); err != nil {
		ts.log.Error("users' bytes aren't counted", "lease", s.Lease, "error", err)
	}
	if s.Strict {
		if t.term, err = shim.OpenTerm(s.Dir); err != nil {
			ts.log.Error("task isn't served, for nobody knows until when it may run", "lease", s.Lease, "error", err)
			t.Runs = false
			t.Past = t.Epoch // so that no stream waits for it
			return t
		}
		go ts.watch(t)
	}
	return t
}

// inheritsStreams reports whether a task keeps its streams through an update. It does while
// it drains, and when it gets a slot again during a drain. A fenced task keeps none without
// a slot.
func (t *task) inheritsStreams(old *task) bool {
	return t.holdsSlot() && (t.Draining || old.Draining) || t.Runs && t.Draining && !t.Strict
}

// busy returns the leases of draining tasks that have streams.
func (ts *tasks) busy() (leases []uint64) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for lease, t := range ts.all {
		if t.Draining && len(t.streams) > 0 {
			leases = append(leases, lease)
		}
	}
	return leases
}

// holdsSlot says whether the task runs in a slot.
func (t *task) holdsSlot() bool { return t.Runs && t.Epoch != 0 }

// lapsed reports whether a fenced task's term is over. It works while hostd is down.
func (t *task) lapsed() bool {
	if t.term == nil {
		return false
	}
	until := t.term.Until()
	return until != 0 && until <= t.boot()
}

// watch closes a fenced task's streams at the end of its term.
func (ts *tasks) watch(t *task) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-t.gone:
			return
		}
		if t.lapsed() {
			ts.mu.Lock()
			t.abortStreams()
			ts.mu.Unlock()
		}
		left := time.Duration(t.term.Until() - t.boot())
		if left <= 0 { // it is over, or the task isn't fenced now
			left = lapsedEvery
		}
		timer.Reset(left)
	}
}

// abortStreams aborts all streams, so that a partial response isn't mistaken for a complete
// one. The caller holds tasks.mu.
func (t *task) abortStreams() {
	for s := range t.streams {
		_ = s.task.Close()
		go tunnel.Abort(s.user) // Abort blocks if the gateway is unresponsive
	}
	clear(t.streams)
}

// add registers a stream before it is accepted. It returns false if the task has lost its
// slot meanwhile.
func (ts *tasks) add(t *task, s *stream) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.all[t.Lease] != t || t.lapsed() {
		return false
	}
	t.streams[s] = true
	return true
}

func (ts *tasks) remove(t *task, s *stream) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	delete(t.streams, s)
	if now := ts.all[t.Lease]; now != nil && now.Draining && len(now.streams) == 0 {
		select {
		case ts.drained <- struct{}{}:
		default:
		}
	}
}

// find returns the task of a request's lease, and a channel that is closed at the next
// update.
func (ts *tasks) find(req tunnel.Request) (t *task, changed <-chan struct{}) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.all[req.Lease], ts.changed
}
