package plugin

import (
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/startcode"
)

func TestH8_ACardThatDiesWhileAModelLoadsIsNotTheJobsFault(t *testing.T) {
	for reason, want := range map[string]startcode.Code{
		"":                                     startcode.EndedUnready,
		"stopped: it used too much disk":       startcode.EndedUnready,
		"stopped: it is gone (code: gpu_lost)": startcode.GPULost,
		"stopped: Xid 48 (code: gpu_crashed)":  startcode.GPUCrashed,
	} {
		st := &hostapi.TaskStatus{Pending: true, State: hostapi.StateExited, Exit: &hostapi.Exit{Code: 1, Reason: reason}}
		err := (&Driver{}).awaitReady(&nomadpb.TaskConfig{}, st)
		if got := startcode.Of(err.Error()); got != want {
			t.Errorf("%q: got the code %q, want %q", reason, got, want)
		}
	}
}
