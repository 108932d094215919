package hostd

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
)

// A task whose files take long to measure hides no other that holds too much.
func TestDiskWatchGoesOn(t *testing.T) {
	t.Parallel()
	r := newRig(t).start()
	slow, greedy := request(1), request(2)
	_, p := r.run(slow)
	p.mu.Lock()
	p.manyFiles = true
	p.mu.Unlock()
	_, p = r.run(greedy)
	p.mu.Lock()
	p.disk = r.cfg.Isolation.DiskMax + 1
	p.mu.Unlock()
	r.await("the end of the task that holds too much", func() bool {
		st, err := r.client.Task(t.Context(), greedy.ID)
		return err == nil && st.Exit != nil && strings.Contains(st.Exit.Reason, "of the host's disk")
	})
	if st, err := r.client.Task(t.Context(), slow.ID); err != nil || st.State != hostapi.StateRunning {
		t.Errorf("the other one: got %+v, %v", st, err)
	}
}
