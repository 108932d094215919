package container

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

// Slot leases aren't renewed before Sweep returns, and a trial's removal can take 30 seconds.
func TestSweepDoesNotWaitForATrialsRemoval(t *testing.T) {
	r := New(config(t))
	defer r.sweeps.Wait()
	r.trialMu.Lock()
	defer r.trialMu.Unlock()
	swept := make(chan error, 1)
	go func() { swept <- r.Sweep(func(string) bool { return false }) }()
	testkit.Until(t, 10*time.Second, "the end of Sweep", func() bool { return len(swept) > 0 })
	testkit.NoError(t, <-swept)
}
