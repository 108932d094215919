package plugin

import (
	"context"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

const (
	// brakeWithin is how soon after a failed start the next one counts as a repeat.
	brakeWithin = 30 * time.Second
	// brakePause is how long a repeated failure is held back.
	brakePause = 4 * time.Second
)

// startBrake slows down a host that fails one start after another. Each failure frees room, which Nomad fills at once.
// Such a host would spoil four starts a second until the leader has taken it off the waiting jobs' shortlists.
type startBrake struct {
	mu   sync.Mutex
	last time.Time
}

// failed returns when Nomad may be told of a failed start that may be the host's fault.
func (b *startBrake) failed(ctx context.Context) {
	b.mu.Lock()
	isRepeat := time.Since(b.last) < brakeWithin
	b.last = time.Now()
	b.mu.Unlock()
	// The pause is outside the lock. Otherwise failures that come together would wait for each other's pauses.
	if isRepeat {
		machine.Sleep(ctx, brakePause)
	}
}
