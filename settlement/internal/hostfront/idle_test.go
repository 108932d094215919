package hostfront

import (
	"testing"
	"testing/synctest"
	"time"
)

// testMirror has no event stream, and is current until it stalls.
type testMirror struct {
	stallsAt time.Time
	busy     bool
}

func (m *testMirror) IsIdle(string) bool { return !m.busy }

func (*testMirror) NextAllocationChange(string) <-chan struct{} { return nil }

func (m *testMirror) SyncedAt() time.Time {
	if time.Now().After(m.stallsAt) {
		return m.stallsAt
	}
	return time.Now()
}

func TestHowLongAnEmptyAnswerIsHeld(t *testing.T) {
	const earlier, never = -time.Second, time.Hour
	for name, tc := range map[string]struct {
		allocation, stall time.Duration
		least, most       time.Duration
	}{
		"the node stays idle":     {never, never, time.Minute, 2 * time.Minute},
		"the node gets a task":    {33 * time.Second, never, 33 * time.Second, 33 * time.Second},
		"its event came earlier":  {earlier, never, 0, 0},
		"the mirror stalls":       {never, 20 * time.Second, 25 * time.Second, 30 * time.Second},
		"the mirror is long dead": {never, -time.Hour, 0, 5 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			changed := make(chan struct{})
			if tc.allocation != earlier {
				timer := time.AfterFunc(tc.allocation, func() { close(changed) })
				defer timer.Stop()
			}
			hold(t.Context(), &testMirror{stallsAt: began.Add(tc.stall), busy: tc.allocation == earlier}, "node", changed)
			if held := time.Since(began); held < tc.least || held > tc.most {
				t.Errorf("%s: held for %v, want %v to %v", name, held, tc.least, tc.most)
			}
		})
	}
}
