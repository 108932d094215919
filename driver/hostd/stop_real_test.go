package hostd

import (
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/testkit"
)

// The kernel drops a signal for which a container's first process has no handler. A task that is
// stopped just after its start must not run, and be billed, for its whole kill_timeout.
func TestRealStopSignalReachesALateHandler(t *testing.T) {
	r := newRealRig(t)
	req := r.task(1, "sleep 1; trap 'exit 9' TERM; while :; do sleep 0.01; done")
	_, err := r.client.Start(t.Context(), req)
	testkit.NoError(t, err)
	st, err := r.client.Stop(t.Context(), req.ID, &hostapi.StopRequest{TimeoutMs: 30_000})
	testkit.NoError(t, err)
	if st.Exit.Code != 9 {
		t.Errorf("got %+v, want the handler's exit code 9", st.Exit)
	}
	r.wantStamped(req)
}
