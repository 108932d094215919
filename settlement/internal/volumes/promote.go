package volumes

import (
	"context"
	"fmt"
	"slices"

	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// promote makes the snapshots that a checkpoint in the customer's bucket names the newest of their volumes (rule R1).
// It may be repeated, also by the next task that resumes from the checkpoint.
func (st *step) promote(ctx context.Context) error {
	if st.task == nil || len(st.Snapshots) > volume.MountsMax {
		return refuse(invalid, "step.snapshots: want at most %d, from a task's host; got %d", volume.MountsMax, len(st.Snapshots))
	}
	return st.store.update(ctx, ownerOf(st.customer), func(c *catalog) error {
		st.result.Superseded = nil
		for _, m := range st.task.Mounts {
			if !m.IsSaved() {
				continue
			}
			one := *st
			one.VolumeStep = &joulev1.VolumeStep{Volume: m.Name, Snapshots: st.Snapshots}
			if err := one.promoteIn(c); err != nil {
				return err
			}
		}
		return nil
	})
}

func (st *step) promoteIn(c *catalog) error {
	r, err := st.find(c)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(r.Snapshots, func(s *joulev1.VolumeSnapshot) bool { return s.Salvaged && slices.Contains(st.Snapshots, s.Id) })
	if i < 0 {
		return nil
	}
	if r.Writer == nil || !r.Writer.is(st.task) || st.task.Standing == Gone {
		return refuse(conflict, "the task isn't the writer of volume %q any more", r.Name)
	}
	snapshot := r.Snapshots[i]
	isPutLater := r.head().GetLeaseId() == 0 && r.head().GetCreatedUnixMs() > snapshot.CreatedUnixMs // a put has its number from its start
	if r.head().GetId() > snapshot.Id || isPutLater {
		st.result.Superseded = append(st.result.Superseded, fmt.Sprint(r.Name, "@", snapshot.Id))
		return nil
	}
	snapshot.Salvaged = false
	r.Snapshots = append(slices.Delete(r.Snapshots, i, i+1), snapshot)
	return nil
}
