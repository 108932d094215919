package hostd

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
)

// hostd is killed as a task reaches each stage of its life. The next one takes the task up,
// Nomad asks for the same task again where it had no answer, and in the end it has run
// once, was billed by the kernel's stamps, and no other lease is left open.
func TestRealKill9AtEveryStage(t *testing.T) {
	for s := requested; s <= ended; s++ {
		t.Run(s.String(), func(t *testing.T) {
			r := newRealRig(t)
			die := r.config + ".die"
			if err := os.WriteFile(die, []byte(s.String()), 0o600); err != nil {
				t.Fatal(err)
			}
			req := r.task(1, "echo run >> /local/runs; until [ -e /local/go ]; do sleep 0.01; done; exit 7")
			if s == failed {
				req.Command = "/none"
			}
			_, err := r.client.Start(t.Context(), req)
			if s == standingBy {
				if err != nil {
					t.Fatal(err)
				}
				_, err = r.client.Freeze(t.Context(), req.ID)
			}
			let := func() {
				t.Helper()
				if err := os.WriteFile(filepath.Join(req.LocalDir, "go"), nil, 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if s == ended {
				if err != nil {
					t.Fatal(err)
				}
				let()
				_, err = r.client.Wait(t.Context(), req.ID)
			}
			if err == nil {
				t.Fatal("hostd lives on")
			}
			_ = r.child.Wait()
			r.child = nil
			if err := os.Remove(die); err != nil {
				t.Fatal(err)
			}
			r.launch()

			if _, err := r.client.Start(t.Context(), req); err != nil {
				t.Fatalf("asked for again: %v", err)
			}
			if s == standingBy {
				if st, err := r.client.Task(t.Context(), req.ID); err != nil || !st.Standby {
					t.Errorf("got %+v, %v, want it frozen", st, err)
				}
				if _, err := r.client.Thaw(t.Context(), req.ID, &hostapi.ThawRequest{}); err != nil {
					t.Fatal(err)
				}
			}
			let()
			st, err := r.client.Wait(t.Context(), req.ID)
			if s == failed {
				if err != nil || st.Exit.Error == "" {
					t.Errorf("got %+v, %v, want the start's failure", st, err)
				}
				l, _ := r.srv.Lease(req.ID)
				r.await("its lease to be closed", func() bool { return slices.Contains(r.srv.Closed(), l.ID) })
				return
			}
			if err != nil || st.Exit.Code != 7 {
				t.Errorf("got %+v, %v, want code 7", st, err)
			}
			if b, err := os.ReadFile(filepath.Join(req.LocalDir, "runs")); string(b) != "run\n" {
				t.Errorf("it ran %q, %v, want once", b, err)
			}
			if s != standingBy {
				r.wantStamped(req)
				return
			}
			l := r.bill(req)
			wall, _ := r.stamped(req)
			active, stood := l.Last().Active.WallMs, l.Last().Standby.WallMs
			if off := int64(active+stood) - wall.Milliseconds(); off < -1 || off > 1 || stood == 0 {
				t.Errorf("billed: got %d ms running and %d ms standing by, want %v in all", active, stood, wall)
			}
		})
	}
}
