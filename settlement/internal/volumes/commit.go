package volumes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// commitment is an upload that has been checked, and is about to become a snapshot.
type commitment struct {
	*step
	snapshot *joulev1.VolumeSnapshot
	needed   map[volume.Object]bool
}

func (st *step) commitOne(ctx context.Context) error {
	snapshots, err := st.commit(ctx, []*step{st})
	if err == nil {
		st.result.Snapshot = snapshots[0]
	}
	return err
}

func (st *step) commitAll(ctx context.Context) (err error) {
	if st.task == nil || len(st.Commits) > volume.MountsMax {
		return refuse(invalid, "step.commits: want at most %d, from a task's host; got %d", volume.MountsMax, len(st.Commits))
	}
	var steps []*step
	for _, wanted := range st.Commits {
		one := &step{VolumeStep: wanted, store: st.store, customer: st.customer, task: st.task}
		if err := one.checkVolume(); err != nil {
			return err
		}
		steps = append(steps, one)
	}
	st.result.Committed, err = st.commit(ctx, steps)
	return err
}

// commit makes snapshots of all the steps' uploads, or of none (rule R1). It may be repeated.
func (st *step) commit(ctx context.Context, steps []*step) (snapshots []*joulev1.VolumeSnapshot, _ error) {
	c, err := st.store.load(ctx, ownerOf(st.customer))
	if err != nil {
		return nil, err
	}
	// The checks read from the bucket, so they run outside the transaction, where they would hold up all of the customer's
	// calls. The catalog can change meanwhile, so apply checks the upload and its base again.
	var commitments []commitment
	for _, one := range steps {
		checked, err := one.check(ctx, c, st.Salvaged && st.task != nil)
		if err != nil {
			return nil, err
		}
		commitments = append(commitments, checked)
		snapshots = append(snapshots, checked.snapshot)
	}
	return snapshots, st.store.update(ctx, ownerOf(st.customer), func(c *catalog) error {
		for _, checked := range commitments {
			if err := checked.apply(ctx, c); err != nil {
				return err
			}
		}
		return nil
	})
}

// committed returns the snapshot that an earlier try of the step has made, or nil.
func (st *step) committed(r *record) *joulev1.VolumeSnapshot {
	done, _ := r.snapshot(st.Upload)
	if done.GetManifest() != st.Manifest {
		return nil
	}
	return done
}

func (st *step) check(ctx context.Context, c *catalog, isSalvaged bool) (commitment, error) {
	r, err := st.find(c)
	if err != nil {
		return commitment{}, err
	}
	// A repeat is recognised before any other check. The first try has closed the upload, so a caller whose answer was lost
	// would otherwise be told that its snapshot has failed.
	if done := st.committed(r); done != nil {
		return commitment{step: st, snapshot: done}, nil
	}
	if err := st.checkSolvent(ctx); err != nil {
		return commitment{}, err
	}
	summary, arrived, err := st.inspect(ctx, r)
	if err != nil {
		return commitment{}, err
	}
	snapshot := &joulev1.VolumeSnapshot{Id: st.Upload, CreatedUnixMs: time.Now().UnixMilli(), Manifest: st.Manifest,
		Files: summary.Files, Bytes: summary.Bytes, ContentHash: fmt.Sprintf("%.16x", summary.Content[:]), Salvaged: isSalvaged}
	if st.task != nil {
		snapshot.Supplier, snapshot.LeaseId = st.task.Supplier, st.task.Lease
	}
	return commitment{st, snapshot, st.neededOf(arrived, summary)}, nil
}

// apply adds the snapshot. A task's upload is open only while that task is the writer, so the snapshot's parent is still the newest.
func (m commitment) apply(ctx context.Context, c *catalog) error {
	r, err := m.find(c)
	if err != nil || m.committed(r) != nil {
		return err
	}
	u, err := m.ownUpload(r, m.Upload)
	if err == nil {
		_, err = r.snapshot(m.Snapshot) // its packs may be gone with it
	}
	if err == nil && m.task == nil {
		err = m.store.dismissWriter(ctx, r)
	}
	if err != nil {
		return err
	}
	r.finish(u, m.needed)
	r.add(m.snapshot)
	r.limitLease(m.snapshot)
	r.limitSnapshots()
	return nil
}

// neededOf leaves out the objects that the clean-up will delete. They count for as long as they can be sent again.
func (st *step) neededOf(arrived map[volume.Object]bool, summary volume.Summary) map[volume.Object]bool {
	manifest, _ := volume.ParseObject(st.Manifest) // inspect has checked it
	needed := map[volume.Object]bool{manifest: true}
	for _, p := range summary.Packs {
		if arrived[p.Object] {
			needed[p.Object] = true
		}
	}
	return needed
}

// inspect reads the manifest's summary, and checks that each of its packs has arrived or is one of the base's.
// A host or a customer has written the manifest. A pack of any other snapshot could be deleted by a clean-up that hasn't
// seen this commit.
func (st *step) inspect(ctx context.Context, r *record) (summary volume.Summary, arrived map[volume.Object]bool, err error) {
	if _, err := st.ownUpload(r, st.Upload); err != nil {
		return summary, nil, err
	}
	prefix := st.store.dataPrefix(ownerOf(st.customer), r)
	arrived, err = st.store.arrived(ctx, prefix, st.Upload)
	if err != nil {
		return summary, nil, err
	}
	if manifest, _ := volume.ParseObject(st.Manifest); !arrived[manifest] || manifest.String() != st.Manifest {
		return summary, nil, refuse(invalid, "step.manifest: %.100q isn't an object of upload %d", st.Manifest, st.Upload)
	}
	inherited := map[volume.Object]bool{}
	if st.Snapshot != 0 {
		base, err := r.snapshot(st.Snapshot)
		if err == nil {
			err = st.store.addPacks(ctx, prefix, base, inherited)
		}
		if err != nil {
			return summary, nil, err
		}
	}
	summary, err = st.store.summary(ctx, prefix+st.Manifest)
	for _, p := range summary.Packs {
		if !arrived[p.Object] && !inherited[p.Object] {
			return summary, nil, refuse(invalid, "step.manifest: it needs %s, which neither the upload nor its base has", p.Object)
		}
	}
	// One piece can stand for any amount of data, which would fill a reader's disk.
	if quota := st.store.Quota(st.customer.Name); summary.Bytes > quota {
		return summary, nil, refuse(insufficient, "the snapshot's files have %d MiB, more than the quota of %d MiB", summary.Bytes>>20, quota>>20)
	}
	return summary, arrived, err
}

// arrived returns the objects that the bucket has of an upload.
func (s *Store) arrived(ctx context.Context, prefix string, number uint64) (map[volume.Object]bool, error) {
	objects, begin := map[volume.Object]bool{}, fmt.Sprint(number, "-")
	err := s.list(ctx, prefix+begin, func(listed bucket.Object) error {
		if o, err := volume.ParseObject(begin + listed.Key); err == nil && int64(o.Size) == listed.Size {
			objects[o] = true
		}
		return nil
	})
	return objects, err
}

// finish closes an upload whose objects have been listed.
func (r *record) finish(u *upload, arrived map[volume.Object]bool) {
	for o := range arrived {
		u.Bytes -= min(counted(o), u.Bytes)
	}
	u.IsCommitted = true
	r.closeUploads(func(other *upload) bool { return other == u })
}

func (s *Store) summary(ctx context.Context, manifest string) (summary volume.Summary, _ error) {
	_, err := s.call(ctx, bucket.Request{Method: http.MethodGet, Object: manifest}, nil, func(resp *http.Response) (err error) {
		body := &checkedBody{Reader: resp.Body}
		summary, err = volume.ReadSummary(body)
		if body.err != nil {
			return body.err
		}
		if errors.Is(err, volume.ErrDamaged) {
			return refuse(invalid, "%v", err)
		}
		return err
	})
	return summary, err
}

// addPacks adds the packs that a snapshot needs to a set.
func (s *Store) addPacks(ctx context.Context, prefix string, snapshot *joulev1.VolumeSnapshot, set map[volume.Object]bool) error {
	summary, err := s.summary(ctx, prefix+snapshot.Manifest)
	for _, p := range summary.Packs {
		set[p.Object] = true
	}
	return err
}
