package hostd

import (
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session"
)

func TestLatePollKeepsTheNewerStatus(t *testing.T) {
	for name, c := range map[string]struct {
		polls [2]uint64
		want  int // index of the poll whose status counts
	}{
		"in order":      {[2]uint64{1, 2}, 1},
		"overtaken":     {[2]uint64{2, 1}, 0},
		"older release": {[2]uint64{0, 0}, 1},
	} {
		d := &daemon{relays: newRelays(), sessions: &session.Sessions{}}
		for i, poll := range c.polls {
			if _, err := d.handleRelayPoll(t.Context(), &hostapi.RelayStatus{Poll: poll, Streams: i}); err != nil {
				t.Fatal(err)
			}
		}
		if got := d.relays.known[relayID{}].status.Streams; got != c.want {
			t.Errorf("%s: hostd has the status of arrival %d, want %d", name, got, c.want)
		}
	}
}
