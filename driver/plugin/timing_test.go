package plugin

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// inVirtualTime runs test with a second driver for the rig's fake hostd. The fake stays in
// real time, and the virtual clock stands still while a call to it is in flight. So the clock
// shows exactly how long the driver itself waits.
func (r *rig) inVirtualTime(t *testing.T, test func(*testing.T, *Driver)) {
	t.Helper()
	r.fake.set(func() {
		r.fake.fault = func(_, _ string, w http.ResponseWriter) bool {
			w.Header().Set("Connection", "close") // an idle connection would stop the clock too
			return false
		}
	})
	synctest.Test(t, func(t *testing.T) {
		d := testDriver(t)
		if err := d.SetConfig(r.host.pluginConfig(t, Config{HostdConfig: r.host.config}, true)); err != nil {
			t.Fatal(err)
		}
		test(t, d)
	})
}

// lastStop is the latest stop request that the fake has had.
func (r *rig) lastStop(t *testing.T) (req hostapi.StopRequest) {
	t.Helper()
	calls := r.fake.callsOf("POST tasks/stop")
	if err := json.Unmarshal([]byte(strings.TrimPrefix(calls[len(calls)-1], "POST tasks/stop ")), &req); err != nil {
		t.Fatal(err)
	}
	return req
}

func TestFirstFingerprintComesAtOnce(t *testing.T) {
	newRig(t).inVirtualTime(t, func(t *testing.T, d *Driver) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		began := time.Now()
		ch, err := d.Fingerprint(ctx)
		if err != nil {
			t.Fatal(err)
		}
		fp := <-ch
		if took := time.Since(began); took != 0 || fp.Health != nomadpb.FingerprintResponse_HEALTHY {
			t.Errorf("got %v after %v, want healthy at once", fp.Health, took)
		}
	})
}

// A stop takes the time that hostd gives the task, and no more.
func TestStopAddsNoWait(t *testing.T) {
	r := newRig(t)
	cfg := r.startTrapped(t, "'' TERM", "while :; do sleep 0.01; done")
	r.inVirtualTime(t, func(t *testing.T, d *Driver) {
		began := time.Now()
		if err := d.StopTask(cfg.Id, 300*time.Millisecond, "SIGTERM"); err != nil {
			t.Fatal(err)
		}
		waited, calls, given := time.Since(began), len(r.fake.callsOf("POST tasks/stop")), r.lastStop(t).TimeoutMs
		if waited != 0 || calls != 1 || given != 300 {
			t.Errorf("the driver waited %v and made %d calls, the last for %d ms; want no wait and one call for 300 ms", waited, calls, given)
		}
	})
}

// If hostd is away for a part of a stop's timeout, the stop still ends with that timeout.
func TestStopEndsOnTimeThoughHostdWasAway(t *testing.T) {
	r := newRig(t)
	cfg := r.startTrapped(t, "'' TERM", "while :; do sleep 0.01; done")
	const timeout, away = 700 * time.Millisecond, 250 * time.Millisecond
	r.inVirtualTime(t, func(t *testing.T, d *Driver) {
		hidden := r.host.socket + ".away"
		if err := os.Rename(r.host.socket, hidden); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(away, func() {
			if err := os.Rename(hidden, r.host.socket); err != nil {
				t.Error(err)
			}
		})
		began := time.Now()
		if err := d.StopTask(cfg.Id, timeout, "SIGTERM"); err != nil {
			t.Fatal(err)
		}
		waited, given := time.Since(began), time.Duration(r.lastStop(t).TimeoutMs)*time.Millisecond
		if waited < away || waited+given != timeout {
			t.Errorf("the driver waited %v and then gave the task %v, want %v in all", waited, given, timeout)
		}
	})
}
