package hostd

import (
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/owner"
	"github.com/joulecloud/joule/driver/traffic"
)

// The cap counts traffic that has no price, lasts through a restart, and ends with the month.
func TestRealTrafficCapPausesTheHost(t *testing.T) {
	r := launchRealRig(t, "", "runner = \"process\"\nsell {\n traffic = \"1MB\"\n}\n")
	pause := func() hostapi.PauseState {
		info, err := r.client.Host(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return info.Pause
	}
	req := r.task(1, "exec sleep 600")
	if _, err := r.client.Start(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	relay, err := traffic.Open(r.rig.dir(req))
	if err != nil || pause().Paused {
		t.Fatalf("got %+v, %v before any traffic", pause(), err)
	}
	if err := relay.ToUsers(1_000_000); err != nil {
		t.Fatal(err)
	}
	r.await("the pause", func() bool { return pause().TrafficCap })
	if extra := r.records(req, 1).Last().Extra; extra.Known != 0 {
		t.Errorf("the lease has no price for traffic, but its record has %+v", extra)
	}
	r.kill()
	r.launch()
	if _, err := r.client.SetPause(t.Context(), &hostapi.PauseRequest{}); err != nil {
		t.Fatal(err)
	}
	r.await("the pause after a restart and a resume", func() bool { return pause().TrafficCap })
	if _, err := r.client.Start(t.Context(), r.task(2, "true")); err == nil || !strings.Contains(err.Error(), "sell.traffic") {
		t.Errorf("a new task: got %v", err)
	}
	r.stepClock(32 * 24 * time.Hour)
	r.await("the next month", func() bool { return !pause().Paused })
}

func TestEgressKeysAsPeopleTypeThem(t *testing.T) {
	for text, want := range map[[2]string]owner.Sell{
		{"50Mbit", "500GB"}:         {Bandwidth: 6_250_000, TrafficBytes: 500e9},
		{" 1.5 gbps", "1 TiB "}:     {Bandwidth: 187_500_000, TrafficBytes: 1 << 40},
		{"100 Mbit/s", "1.2tb"}:     {Bandwidth: 12_500_000, TrafficBytes: 1.2e12},
		{"50MB", "500"}:             {},
		{"-5Mbit", "99999999999TB"}: {},
	} {
		var got owner.Sell
		var faults Faults
		(&sellFile{Bandwidth: &text[0], Traffic: &text[1]}).read(&got, &faults)
		wantFaults := 0
		if want.Bandwidth == 0 {
			wantFaults = 2
		}
		if got.Bandwidth != want.Bandwidth || got.TrafficBytes != want.TrafficBytes || len(faults) != wantFaults {
			t.Errorf("%q: got %+v, %v", text, got, faults)
		}
	}
}
