package hostd

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/testkit"
)

// collect waits for a task as Nomad does once it has stored the task's handle, and goes away again.
func (r *rig) collect(id string) {
	r.t.Helper()
	ctx, cancel := context.WithCancel(r.t.Context())
	defer cancel()
	go func() { _, _ = r.client.Wait(ctx, id) }()
	r.await("Nomad's wait", func() bool {
		_, err := os.Stat(filepath.Join(r.taskDir(id), collectedFile))
		return err == nil
	})
}

func (r *rig) taskDir(id string) string {
	return filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(id))
}

// again is a request as a later client makes it.
func again(req *hostapi.StartRequest, invocation string) *hostapi.StartRequest {
	later := *req
	later.Invocation = invocation
	later.ID = req.AllocID + "/" + req.Task + "/" + invocation
	return &later
}

func TestN1_ALostStartIsHandedOver(t *testing.T) {
	for name, meanwhile := range map[string]func(*rig, *fakeProc){
		"it runs":          func(*rig, *fakeProc) {},
		"it has ended":     func(_ *rig, p *fakeProc) { p.end(3, 0) },
		"hostd restarts":   func(r *rig, _ *fakeProc) { r.restart() },
		"it is lost twice": func(r *rig, _ *fakeProc) { r.run(again(request(1), "lost too")) },
		"the host is paused": func(r *rig, p *fakeProc) {
			p.end(3, 0)
			testkit.Must(r.client.SetPause(r.t.Context(), &hostapi.PauseRequest{Paused: true}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t).start()
			first, second := request(1), again(request(1), "inv2")
			lost, p := r.run(first)
			meanwhile(r, p)
			got, another := r.run(second)
			if another != nil || got.LeaseID != lost.LeaseID || got.ContainerID != lost.ContainerID {
				t.Fatalf("got %+v, want the first start %+v", got, lost)
			}
			r.restart()
			if err := r.client.Destroy(t.Context(), first.ID, true); err == nil {
				t.Fatal("the first caller could still give the task up")
			}
			if !p.gone() {
				p.end(3, 0)
			}
			if ended := testkit.Must(r.client.Wait(t.Context(), second.ID)); ended.Exit.Code != 3 {
				t.Errorf("got %+v, want the first start's exit code", ended.Exit)
			}
			r.wantExact(r.bill(first), p)
			testkit.NoError(t, r.client.Destroy(t.Context(), second.ID, false))
			if left := testkit.Must(r.client.Tasks(t.Context())); len(left) > 0 {
				t.Errorf("left: %+v", left)
			}
		})
	}
}

func TestN1_ARestartByNomadRunsAgain(t *testing.T) {
	for name, before := range map[string]func(*rig, *hostapi.StartRequest){
		"Nomad has waited for the end": func(r *rig, req *hostapi.StartRequest) {
			_, p := r.run(req)
			p.end(1, 0)
			testkit.Must(r.client.Wait(r.t.Context(), req.ID))
			r.restart()
		},
		"Nomad has stopped it": func(r *rig, req *hostapi.StartRequest) {
			r.run(req)
			testkit.Must(r.client.Stop(r.t.Context(), req.ID, &hostapi.StopRequest{}))
		},
		"the plugin is giving it up": func(r *rig, req *hostapi.StartRequest) {
			r.adjust = func(s *surroundings) {
				s.reached = func(stage, stage) { time.Sleep(100 * time.Millisecond) } // so that the removal lasts
			}
			r.restart()
			_, p := r.run(req)
			go func() { _ = r.client.Destroy(r.t.Context(), req.ID, true) }()
			r.await("the kill", p.gone)
		},
		"the command never ran": func(r *rig, req *hostapi.StartRequest) {
			r.failLaunches(errors.New("the registry is busy"))
			r.run(req)
			r.failLaunches(nil)
		},
		"it is another task of the group": func(r *rig, req *hostapi.StartRequest) {
			req.Task, req.ID = "sidecar", "alloc1/sidecar/inv1"
			r.run(req)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t).start()
			before(r, request(1))
			second := again(request(1), "inv2")
			if got, p := r.run(second); p == nil || got.ID != second.ID || got.State != hostapi.StateRunning {
				t.Errorf("got %+v, want a new start", got)
			}
		})
	}
}

func (r *rig) failLaunches(err error) {
	r.runner.mu.Lock()
	defer r.runner.mu.Unlock()
	r.runner.launch = err
}

func TestN2_AnEventSaysHowMuchOutputWasDropped(t *testing.T) {
	r := newRig(t).start()
	req := request(1)
	_, p := r.run(req)
	drop := func(bytes uint64) {
		testkit.WriteFile(t, filepath.Join(r.taskDir(req.ID), "dropped"), string(binary.LittleEndian.AppendUint64(nil, bytes)))
	}
	told := func(st *hostapi.TaskStatus, text string) bool {
		return slices.ContainsFunc(st.Notices, func(notice string) bool { return strings.HasPrefix(notice, text) })
	}
	drop(500)
	r.await("a notice while the task runs", func() bool { return told(testkit.Must(r.client.Task(t.Context(), req.ID)), "Dropped 500 bytes") })
	drop(501)
	p.end(0, 0)
	if st := testkit.Must(r.client.Wait(t.Context(), req.ID)); !told(st, "Dropped 501 bytes") {
		t.Errorf("got %q, want the final count", st.Notices)
	}
}
