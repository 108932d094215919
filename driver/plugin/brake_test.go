package plugin

import (
	"encoding/json"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/startcode"
)

func TestOnlyRepeatedFailedStartsAreHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var brake startBrake
		for i, c := range []struct{ after, want time.Duration }{{0, 0}, {0, brakePause}, {time.Second, brakePause}, {brakeWithin, 0}} {
			<-time.After(c.after)
			began := time.Now()
			brake.failed(t.Context())
			if got := time.Since(began); got != c.want {
				t.Errorf("failure %d is held back for %v, want %v", i+1, got, c.want)
			}
		}
	})
}

func TestOnlyStartsThatTheHostMayHaveSpoiledReachTheBrake(t *testing.T) {
	exited := func(exit hostapi.Exit) hostapi.TaskStatus {
		exit.Error = "it failed"
		return hostapi.TaskStatus{State: hostapi.StateExited, Exit: &exit}
	}
	refused := func(code startcode.Code) hostapi.Error {
		return hostapi.Error{Code: hostapi.ErrRefused, Message: "it failed", StartCode: code}
	}
	for name, c := range map[string]struct {
		status int
		answer any
		want   bool
	}{
		"the host can't record the task": {http.StatusForbidden, refused(startcode.HostFailed), true},
		"the host can't unpack it":       {http.StatusOK, exited(hostapi.Exit{StartCode: startcode.HostFailed}), true},
		"the cause is unclear":           {http.StatusOK, exited(hostapi.Exit{}), true},
		"the customer can't pay":         {http.StatusForbidden, refused(startcode.CannotPay), false},
		"the image doesn't exist":        {http.StatusOK, exited(hostapi.Exit{StartCode: startcode.BadJob}), false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.fake.set(func() {
				r.fake.fault = func(_, op string, w http.ResponseWriter) bool {
					if op != "POST tasks" {
						return false
					}
					w.WriteHeader(c.status)
					return json.NewEncoder(w).Encode(c.answer) == nil
				}
			})
			if _, err := r.d.StartTask(task(t, TaskConfig{Command: "true"})); err == nil {
				t.Fatal("the task has started")
			}
			if got := !r.d.brake.last.IsZero(); got != c.want {
				t.Errorf("the brake has counted it: got %t, want %t", got, c.want)
			}
		})
	}
}
