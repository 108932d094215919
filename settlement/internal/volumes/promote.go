package volumes

import (
	"context"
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
	switch {
	case r.isAheadOfHead(snapshot):
		snapshot.Salvaged = false
		r.Snapshots = append(slices.Delete(r.Snapshots, i, i+1), snapshot)
	case r.head().GetManifest() != snapshot.Manifest:
		return refuse(conflict, "it belongs to snapshot %[2]d of volume %[1]s, which a later writer didn't start from: "+
			"go on with `joule volume rollback %[1]s %[2]d`, or without those files after `joule volume remove %[1]s@%[2]d`", r.Name, snapshot.Id)
	}
	return nil
}

// isAheadOfHead reports whether a salvaged snapshot has the volume's latest files. A checkpoint may still need it.
func (r *record) isAheadOfHead(s *joulev1.VolumeSnapshot) bool {
	head := r.head()
	isPutLater := head.GetLeaseId() == 0 && head.GetCreatedUnixMs() > s.CreatedUnixMs // a put has its number from its start
	return s.Salvaged && s.Id > head.GetId() && !isPutLater
}

// baseOf returns the snapshot that has the most of a task's pieces. After a failed checkpoint, that is a salvaged one.
func (r *record) baseOf(task *Task) *joulev1.VolumeSnapshot {
	for _, s := range slices.Backward(r.Snapshots) {
		if s.LeaseId == task.Lease && r.isAheadOfHead(s) {
			return s
		}
	}
	return r.head()
}
