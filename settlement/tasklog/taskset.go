package tasklog

import "sync"

// taskSet remembers which leases have lines in a segment, as far as it was read. Open pages ask for
// one task's lines every few seconds, and would otherwise read the whole log for a quiet task.
type taskSet struct {
	mu     sync.Mutex
	end    int64 // of the segment when it was read
	leases map[uint64]bool
}

// lacks reports whether the segment, up to end, is known to have no line of a lease.
func (t *taskSet) lacks(lease uint64, end int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.end >= end && !t.leases[lease]
}

func (t *taskSet) set(leases map[uint64]bool, end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if end > t.end {
		t.leases, t.end = leases, end
	}
}
