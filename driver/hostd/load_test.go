package hostd

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestARestartNeverReportsAnEarlierState(t *testing.T) {
	req := request(1)
	for name, ask := range map[string]func(*rig) *hostapi.TaskStatus{
		"status":         func(r *rig) *hostapi.TaskStatus { return testkit.Must(r.client.Task(r.t.Context(), req.ID)) },
		"list":           func(r *rig) *hostapi.TaskStatus { return &testkit.Must(r.client.Tasks(r.t.Context()))[0] },
		"repeated start": func(r *rig) *hostapi.TaskStatus { return testkit.Must(r.client.Start(r.t.Context(), req)) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t).start()
			_, p := r.run(req)
			p.end(3, 0)
			testkit.Must(r.client.Wait(t.Context(), req.ID))
			r.adjust = func(s *surroundings) {
				s.reached = func(stage, stage) { time.Sleep(200 * time.Millisecond) } // as on a busy machine
			}
			r.restart()
			if st := ask(r); st.Exit == nil || st.Exit.Code != 3 {
				t.Errorf("got %+v, want the exit that the earlier hostd has reported", st)
			}
		})
	}
}

func TestP1_HostdSyncsTheNamesOfTheRecordsThatItFinds(t *testing.T) {
	r := newRig(t).start()
	req := request(1)
	r.run(req)
	var synced []string
	r.adjust = func(s *surroundings) {
		s.syncDir = func(dir string) error {
			synced = append(synced, dir)
			return nil
		}
	}
	r.restart()
	testkit.NoError(t, r.stop())
	if want := filepath.Join(r.cfg.DataDir, tasksDir, hostapi.ContainerID(req.ID)); !slices.Contains(synced, want) {
		t.Errorf("synced %q, want %q", synced, want)
	}
}
