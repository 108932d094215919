package nomadplugin

import (
	"context"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

func TestEventsReachAllWhoListen(t *testing.T) {
	var events Events
	if !events.Send(&nomadpb.DriverTaskEvent{Message: "before anybody listens"}) {
		t.Error("got a loss, want none where nobody listens")
	}
	ctx, leave := context.WithCancel(t.Context())
	old, successor := events.Listen(ctx), events.Listen(t.Context())
	events.Send(&nomadpb.DriverTaskEvent{Message: "1"})
	for _, ch := range []<-chan *nomadpb.DriverTaskEvent{old, successor} {
		if ev := <-ch; ev.Message != "1" {
			t.Errorf("got %v, want 1", ev)
		}
	}
	leave()
	select {
	case ev, ok := <-old:
		if ok {
			t.Errorf("got %v, want a closed channel", ev)
		}
	case <-time.After(5 * time.Second):
		t.Error("the channel stays open")
	}
	// One that takes nothing holds nobody up, and the loss is told.
	for range eventBuffer {
		if !events.Send(&nomadpb.DriverTaskEvent{}) {
			t.Fatal("got a loss, want the events kept")
		}
	}
	if events.Send(&nomadpb.DriverTaskEvent{}) {
		t.Error("got no loss, want one")
	}
}

func TestMHzPerCore(t *testing.T) {
	cores := []*nomadpb.ClientTopologyCore{{BaseSpeed: 2000, MaxSpeed: 4000}, {MaxSpeed: 3000, GuessSpeed: 1}, {GuessSpeed: 1000}}
	for name, tt := range map[string]struct {
		node *nomadpb.ClientTopology
		want float64
	}{
		"not told":              {nil, 0},
		"no cores":              {&nomadpb.ClientTopology{OverrideTotalCompute: 1}, 0},
		"speeds":                {&nomadpb.ClientTopology{Cores: cores}, 2000},
		"the client's own word": {&nomadpb.ClientTopology{Cores: cores, OverrideTotalCompute: 9000}, 3000},
	} {
		got := MHzPerCore(&nomadpb.NomadConfig{Driver: &nomadpb.NomadDriverConfig{Topology: tt.node}})
		if got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
	if got := MHzPerCore(nil); got != 0 {
		t.Errorf("no configuration: got %v, want 0", got)
	}
}
