package hostd

import (
	"sync"
	"time"
)

// offlineAfter is how long all settlement servers must have been silent before hostd
// assumes that the leader may have purged the host's node in Nomad. It is below the
// shortest time that an operator can set.
const offlineAfter = 3 * time.Second

// online knows since when the settlement servers hear this host without a break.
//
// The plugin publishes that moment as an attribute, because a changed attribute makes Nomad's
// client register again. Where Nomad has ACLs, the client of a purged node gets "Permission
// denied" for its heartbeats, and up to version 1.9 nothing else makes it register.
type online struct {
	mu    sync.Mutex
	last  int64 // a server's last answer, in ns of CLOCK_BOOTTIME, which counts through a suspend
	since time.Time
}

func (o *online) answered(boot int64, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.since.IsZero() || boot-o.last > int64(offlineAfter) {
		o.since = now
	}
	o.last = boot
}

func (o *online) began() time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.since
}
