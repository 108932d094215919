package volumes

import (
	"fmt"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestARollbackOnlyAddsASnapshot(t *testing.T) {
	inVirtualTime(t, func(w *world) {
		v := w.as(acme, w.task("attic", "work:/w"), "work")
		var ids []uint64
		for i := range leaseSnapshotsMax {
			testkit.NoError(w.t, w.write(v, files{"a": fmt.Sprint(i)}))
			ids = append(ids, v.Head.Id)
		}
		testkit.NoError(w.t, v.Close(w.t.Context()))
		for _, i := range []int{1, 0, 2, 0} {
			testkit.Must(w.RollBack(w.t.Context(), acme, "work", ids[i]))
			w.cleanUpAfter(time.Hour)
			w.has("work", 0, files{"a": fmt.Sprint(i)})
		}
	})
}

func TestARunsVolumeExpiresOnlyAfterTheRunHasEnded(t *testing.T) {
	for after, stays := range map[time.Duration]bool{cleanUpEvery: true, keep - time.Hour: true, keep + time.Hour: false} {
		inVirtualTime(t, func(w *world) {
			const mount = "run.1.out:/checkpoint:results"
			w.live = map[string][]string{"acme": {mount}}
			task := w.task("attic", mount)
			testkit.NoError(w.t, w.write(w.as(acme, task, "run.1.out"), files{"checkpoint/step": "90"}))
			w.standings.Store(task.Lease, Gone)
			w.cleanUpAfter(2 * keep) // the run waits for a host
			w.live = nil
			w.cleanUpAfter(after)
			if _, err := w.get("run.1.out", 0); (err == nil) != stays {
				w.t.Errorf("%v after the run's end: got %v", after, err)
			}
		})
	}
}
