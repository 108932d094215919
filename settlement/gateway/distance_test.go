package gateway

import (
	"crypto/ed25519"
	"fmt"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// measuredHosts are hosts whose keys are their round trips in milliseconds; 0 is unmeasured.
type measuredHosts struct{ nowhere }

func (measuredHosts) RoundTrip(host ed25519.PublicKey) (time.Duration, bool) {
	return time.Duration(host[0]) * time.Millisecond, host[0] != 0
}

func TestW2_NearerTasksArePreferredUntilTheyAreBusy(t *testing.T) {
	limits := DefaultLimits()
	s := &service{customer: &customer{limits: &limits}, surges: &surgeNotifier{}}
	spec := &joulev1.Service{MaxConcurrency: 4}
	for i, ms := range []byte{150, 0, 12, 5} {
		spec.Slots = append(spec.Slots, &joulev1.ServiceSlot{Slot: uint32(i), LeaseId: uint64(1 + i), Epoch: 1, HostKey: []byte{ms}, State: joulev1.SlotState_SLOT_STATE_RUNNING})
	}
	s.update(measuredHosts{}, spec)
	// After every second request, in flight at 150 ms, at the unmeasured host, at 12 ms and at 5 ms:
	for _, want := range []string{"[0 0 1 1]", "[0 0 2 2]", "[2 0 2 2]", "[2 2 2 2]"} {
		for range 2 {
			if _, err := s.acquire(t.Context(), claim{}, 0); err != nil {
				t.Fatal(err)
			}
		}
		var inFlight []int
		for _, in := range s.instances {
			inFlight = append(inFlight, in.inFlight)
		}
		if got := fmt.Sprint(inFlight); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	if in := s.pick(time.Now(), claim{prefer: 1}); in.lease != 1 {
		t.Errorf("a browser's far task is passed over for L%d", in.lease)
	}
}
