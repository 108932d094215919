package plugin

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
)

func TestPoolOfAJob(t *testing.T) {
	var tc TaskConfig
	agenttest.Parse(t, taskConfigSpec(), `
		command = "/bin/serve"
		pool {
			active     = 2
			ready_http = "http://127.0.0.1:8080/healthz"
			fence      = "strict"
			on_promote = "SIGUSR1"
		}`, &tc)
	req, err := startRequest(task(t, tc))
	if err != nil {
		t.Fatal(err)
	}
	want := &hostapi.Pool{Active: 2, ReadyHTTP: "http://127.0.0.1:8080/healthz", Fence: "strict", OnPromote: "SIGUSR1"}
	if diff := cmp.Diff(want, req.Pool); diff != "" {
		t.Errorf("pool (-want +got):\n%s", diff)
	}

	tc = TaskConfig{}
	agenttest.Parse(t, taskConfigSpec(), `
		command = "/bin/serve"
		pool {
			ready_log = "listening"
			ready_file = "/alloc/ready"
		}`, &tc)
	err = tc.Validate()
	for _, fault := range []string{"pool.active: must be from 1 to 256 (got 0)", "pool.ready_file, ready_log: one of them"} {
		if err == nil || !strings.Contains(err.Error(), fault) {
			t.Errorf("got %v, want %q in it", err, fault)
		}
	}
}

func TestServiceOfAJob(t *testing.T) {
	const pool, all = "pool {\n active = 1\n}\n", "service {\n port = 8080\n names = [\"chat.example.com\"]\n max_concurrency = 8\n retry = \"all\"\n affinity = true\n}\n"
	for name, tt := range map[string]struct{ config, want string }{
		"whole":          {pool + all, ""},
		"without a pool": {all, "service: its address leads to who holds a slot of a pool"},
		"without a port": {pool + "service {}", "service.port: must be from 1 to 65535, as the task listens (got 0)"},
		"a wrong port":   {pool + "service {\n port = 65536\n}", "(got 65536)"},
		"on the host":    {pool + all + "network_mode = \"host\"", "service: users reach a task in a network of its own, not in the host's"},
	} {
		var tc TaskConfig
		agenttest.Parse(t, taskConfigSpec(), "command = \"/bin/serve\"\n"+tt.config, &tc)
		req, err := startRequest(task(t, tc))
		switch {
		case tt.want == "" && (err != nil || req.Service == nil || req.Service.Port != 8080):
			t.Errorf("%s: got %+v, %v", name, req, err)
		case tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)):
			t.Errorf("%s: got %v, want %q", name, err, tt.want)
		}
	}
}

// Whoever asks Nomad for a task's state learns of its place in the pool, and its events
// have what settlement said of it.
func TestPlaceOfATask(t *testing.T) {
	r := newRig(t)
	r.fake.set(func() { r.fake.notes = []string{"two of the pool are on one host"} })
	events, err := r.TaskEvents(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	r.awaitListener(t, events)
	cfg := task(t, TaskConfig{Command: "/bin/sleep", Args: []string{"60"}, Pool: &PoolKey{Active: 1}})
	if _, err := r.StartTask(cfg); err != nil {
		t.Fatal(err)
	}
	if ev := within(t, 5*time.Second, events, "task event"); ev.Message != "two of the pool are on one host" {
		t.Errorf("got event %+v", ev)
	}
	attributes := func(want map[string]string) {
		t.Helper()
		st, err := r.InspectTask(cfg.Id)
		if err != nil {
			t.Fatal(err)
		}
		for name, value := range want {
			if st.Attributes[name] != value {
				t.Errorf("%s: got %q, want %q", name, st.Attributes[name], value)
			}
		}
	}
	attributes(map[string]string{"standby": "true", "role": "standby", "epoch": "0", "ready": "true"})
	r.fake.set(func() {
		st := &r.fake.tasks[cfg.Id].st
		st.Standby, st.Pool = false, &hostapi.PoolStatus{Epoch: 7, Ready: true}
	})
	attributes(map[string]string{"standby": "false", "role": "active", "epoch": "7", "ready": "true"})
}
