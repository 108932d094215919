package hostd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
)

// newPlainRig runs a real hostd and shim without containers, as any user can.
func newPlainRig(t *testing.T) *realRig { return launchRealRig(t, "", "runner = \"process\"\n") }

// stateOf returns the state of the process whose pid a task has written to a file; "" if it is gone.
func (r *realRig) stateOf(req *hostapi.StartRequest, file string) string {
	var pid []byte
	r.await(file, func() bool {
		pid, _ = os.ReadFile(filepath.Join(req.LocalDir, file))
		return len(pid) > 0
	})
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%s/stat", strings.TrimSpace(string(pid))))
	_, rest, _ := strings.Cut(string(stat), ") ")
	state, _, _ := strings.Cut(rest, " ")
	return state
}

func TestRealPlainTask(t *testing.T) {
	r := newPlainRig(t)
	info, err := r.client.Host(t.Context())
	if err != nil || info.Isolation.Tier() != "none" || info.Metering != hostapi.MeteringClock {
		t.Fatalf("got %+v, %v", info, err)
	}
	// The child leaves the task's session, and loses its parent.
	req := r.task(1, `(setsid sh -c 'echo $$ >child; while :; do :; done' &); until [ -e "$DIR/end" ]; do sleep 0.02; done; exit 3`)
	req.Env = map[string]string{"DIR": "/local"}
	if _, err := r.client.Start(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	r.await("the child's CPU time", func() bool { return r.records(req, 1).Last().Active.CPUMs >= 50 })
	r.kill()
	r.launch()
	if _, err := r.client.Freeze(t.Context(), req.ID); err != nil {
		t.Fatal(err)
	}
	if state := r.stateOf(req, "child"); state != "T" {
		t.Errorf("frozen: the child's state is %q", state)
	}
	if _, err := r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(req.LocalDir, "end"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	st, err := r.client.Wait(t.Context(), req.ID)
	if err != nil || st.Exit.Code != 3 {
		t.Fatalf("got %+v, %v", st, err)
	}
	if state := r.stateOf(req, "child"); state != "" {
		t.Errorf("ended: the child's state is %q", state)
	}
	_, cpu := r.stamped(req)
	billed := r.bill(req).Last()
	if got := billed.Active.CPUMs + billed.Standby.CPUMs; got != uint64(cpu.Round(time.Millisecond).Milliseconds()) || got < 50 {
		t.Errorf("billed %d ms of CPU time, wait4 says %v", got, cpu)
	}
}

func TestRealPlainRunnerRefusesWhatNeedsAContainer(t *testing.T) {
	r := newPlainRig(t)
	req := r.task(1, "true")
	req.Image, req.User, req.NetworkNone = "127.0.0.1:1/app", "root", true
	_, err := r.client.Start(t.Context(), req)
	for _, key := range []string{"image", "user", "network"} {
		if err == nil || !strings.Contains(err.Error(), key+": needs a container") {
			t.Errorf("got %v, want %s refused", err, key)
		}
	}
}

func TestPlainRunnerNeedsConsent(t *testing.T) {
	cfg := Default()
	cfg.PlainProcesses = true
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "needs allow_host_root") {
		t.Errorf("got %v", err)
	}
}
