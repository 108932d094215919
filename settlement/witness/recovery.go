package witness

import (
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// After a recovery, members may run under epochs that the ledger has lost. The leader gives them
// the slots again where it can (leader/failover). Those that get none are told to stand by.
const (
	// reconnectWait is how long hosts take to connect to a ledger that knows them again.
	reconnectWait = 3 * time.Second
	// lostEpochMax is how long a lost epoch may be claimed. The slot of a dead holder moves only
	// after reconnectGrace.
	lostEpochMax = 2 * reconnectGrace
)

// Reconnecting reports whether the ledger was recovered so lately that some hosts may not have
// reported yet. The caller holds the ledger's read lock.
func (w *Witness) Reconnecting(l *ledger.Ledger) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.recoveredWithin(l, reconnectWait, time.Now())
}

// recoveredWithin counts from when this server first saw the last recovery; mu is held.
func (w *Witness) recoveredWithin(l *ledger.Ledger, span time.Duration, now time.Time) bool {
	return w.noteRecovery(l, now) && now.Sub(w.recovered) < span
}

// noteRecovery reports whether there has been a recovery, and remembers when this server first
// saw it. Followers note it too, so that a later leader doesn't take it for new; mu is held.
func (w *Witness) noteRecovery(l *ledger.Ledger, now time.Time) bool {
	last, ok := l.LastRecovery()
	if ok && last.Epochs != w.recovery {
		w.recovery, w.recovered = last.Epochs, now
	}
	return ok
}
