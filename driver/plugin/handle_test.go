package plugin

import (
	"os"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// testdata/handle.pb is what Nomad 1.11.2 sends to have a task recovered that a plugin
// built on Nomad's own packages had started. An agent keeps such a handle for as long as
// the task runs: later plugins must read it, and earlier ones what we write.
func TestHandleOfAnEarlierPlugin(t *testing.T) {
	b, err := os.ReadFile("testdata/handle.pb")
	if err != nil {
		t.Fatal(err)
	}
	var req nomadpb.RecoverTaskRequest
	if err := proto.Unmarshal(b, &req); err != nil {
		t.Fatal(err)
	}
	h := req.Handle
	want := taskState{TaskID: "0a1b2c3d-0000-4000-8000-000000000001/web/5e6f7a8b", Socket: "/var/lib/joule/hostd.sock", LeaseID: 13, ContainerID: "c-13"}
	var state taskState
	if err := nomadplugin.Decode(h.DriverState, &state); err != nil || state != want {
		t.Errorf("state: got %+v, %v, want %+v", state, err, want)
	}
	if got := encoded(t, &want); !slices.Equal(got, h.DriverState) {
		t.Errorf("state: got bytes %q, want %q", got, h.DriverState)
	}
	// What we have no field for goes back to the agent, too.
	if again, err := (proto.MarshalOptions{Deterministic: true}).Marshal(&req); err != nil || len(again) != len(b) {
		t.Errorf("got %d bytes again, %v, want all %d", len(again), err, len(b))
	}

	var tc TaskConfig
	if err := nomadplugin.Decode(h.Config.MsgpackDriverConfig, &tc); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(TaskConfig{Command: "/bin/sleep", Args: []string{"60"}, Budget: "25.00", PidsLimit: 100, MaxPrice: MaxPrice{"base": "", "cpu": "0.04", "gpu": "", "memory": ""},
		PeerKeys: PeerKeys{PortMap: blocks[int]{{"db": 6379}}, Labels: blocks[string]{{"app": "web"}}, Sysctl: blocks[string]{{"a": "1"}}}},
		tc, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("config (-want +got):\n%s", diff)
	}

	r := newRig(t)
	r.fake.set(func() {
		r.fake.tasks[want.TaskID] = &fakeTask{done: make(chan struct{}), stop: make(chan string, 8),
			st: hostapi.TaskStatus{ID: want.TaskID, LeaseID: 13, ContainerID: "c-13", State: hostapi.StateRunning}}
	})
	if err := r.RecoverTask(h); err != nil {
		t.Errorf("recover: %v", err)
	}
}
