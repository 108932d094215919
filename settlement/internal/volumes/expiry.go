package volumes

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	cleanUpEvery = 5 * time.Minute
	// A lease keeps only its newest snapshots, so its host can't push those of other writers out.
	leaseSnapshotsMax = 3
	snapshotsMax      = 500
	uploadIdleMax     = time.Hour
	// lateUploadMax is how long after its signature an object is expected to arrive.
	lateUploadMax = 2 * bucket.SignatureLife
	// usedPrecision spares a catalog a write for each reader.
	usedPrecision = 10 * time.Minute
	deletesAtOnce = 16
)

func markUsed(s *joulev1.VolumeSnapshot) {
	if s != nil && time.Since(time.UnixMilli(s.UsedUnixMs)) > usedPrecision {
		s.UsedUnixMs = time.Now().UnixMilli()
	}
}

func (r *record) markUntidy() { r.UntidyUntil = time.Now().Add(lateUploadMax) }

// lastNeeded returns when a snapshot was last used, or stopped being the newest.
func (r *record) lastNeeded(i int) time.Time {
	next := r.Snapshots[min(i+1, len(r.Snapshots)-1)]
	return time.UnixMilli(max(r.Snapshots[i].UsedUnixMs, r.Snapshots[i].CreatedUnixMs, next.CreatedUnixMs))
}

func (r *record) drop(s *joulev1.VolumeSnapshot) {
	r.Snapshots = slices.DeleteFunc(r.Snapshots, func(other *joulev1.VolumeSnapshot) bool { return other == s })
	r.markUntidy()
}

func (r *record) remove() {
	r.Name, r.Snapshots = "", nil
	r.closeUploads(func(*upload) bool { return true })
	r.markUntidy()
}

// add makes a snapshot the newest. A salvaged one goes before the newest, because release 0.6
// takes the last one for the newest.
func (r *record) add(s *joulev1.VolumeSnapshot) {
	place := len(r.Snapshots)
	if s.Salvaged && r.head() != nil {
		place--
	}
	r.Snapshots = slices.Insert(r.Snapshots, place, s)
}

// limitLease drops the oldest snapshot of a new one's lease, if that lease has too many.
func (r *record) limitLease(s *joulev1.VolumeSnapshot) {
	ofLease := slices.DeleteFunc(slices.Clone(r.Snapshots), func(other *joulev1.VolumeSnapshot) bool {
		return s.LeaseId == 0 || other.LeaseId != s.LeaseId || other.Supplier != s.Supplier || other.UsedUnixMs != 0
	})
	if len(ofLease) > leaseSnapshotsMax {
		r.drop(ofLease[0])
	}
}

// limitSnapshots drops the snapshot that was needed least recently, if the volume has too many.
func (r *record) limitSnapshots() {
	if len(r.Snapshots) <= snapshotsMax {
		return
	}
	oldest := 0
	for i := range snapshotsMax {
		if r.lastNeeded(i).Before(r.lastNeeded(oldest)) {
			oldest = i
		}
	}
	r.drop(r.Snapshots[oldest])
}

// expire drops old snapshots and idle uploads. The newest snapshots stay, unless the volume is temporary.
func (r *record) expire(keep time.Duration) {
	r.closeUploads(func(u *upload) bool { return time.Since(u.Active) > uploadIdleMax })
	r.Uploads = slices.DeleteFunc(r.Uploads, func(u *upload) bool { return u.IsClosed && time.Since(u.Active) > lateUploadMax })
	var expired []*joulev1.VolumeSnapshot
	for i, s := range r.Snapshots {
		if time.Since(r.lastNeeded(i)) > keep {
			expired = append(expired, s)
		}
	}
	if volume.IsTemporary(r.Name) && len(expired) == len(r.Snapshots) && len(r.Uploads) == 0 && time.Since(r.Mounted) > keep {
		r.remove()
		return
	}
	for _, s := range expired {
		if s != r.head() && !r.isAheadOfHead(s) {
			r.drop(s)
		}
	}
}

// Run is a duty of the leader. It expires snapshots, and deletes the objects that none needs.
func (s *Store) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(cleanUpEvery):
		}
		if err := s.CleanUp(ctx); err != nil && ctx.Err() == nil {
			s.Log.WarnContext(ctx, "can't clean up volumes", "error", err)
		}
	}
}

// CleanUp is one round of Run.
func (s *Store) CleanUp(ctx context.Context) error {
	live, err := s.LiveMounts(ctx)
	if err != nil {
		return err
	}
	var errs []error
	err = s.list(ctx, s.catalogsPrefix(), func(o bucket.Object) error {
		var untidy []uint64
		errs = append(errs, s.update(ctx, o.Key, func(c *catalog) error {
			untidy = c.expire(s.Keep, live[c.Namespace])
			return nil
		}))
		for _, id := range untidy {
			errs = append(errs, s.tidy(ctx, o.Key, id))
		}
		return nil
	})
	return errors.Join(append(errs, err)...)
}

// expire spares what the live jobs mount. It returns the volumes that may have unused objects.
func (c *catalog) expire(keep time.Duration, live []string) (untidy []uint64) {
	mounted := map[string][]volume.Mount{}
	for _, text := range live {
		mounts, _ := volume.ParseMounts(text) // no host gets the volumes of such a job
		for _, m := range mounts.Volumes() {
			mounted[m.Name] = append(mounted[m.Name], m)
		}
	}
	for _, r := range c.Volumes {
		isWritten := false
		for _, m := range mounted[r.Name] {
			isWritten = isWritten || m.IsSaved()
			if snapshot, _ := r.snapshot(m.Snapshot); !m.IsSaved() {
				markUsed(snapshot)
			}
		}
		if !isWritten || !volume.IsTemporary(r.Name) {
			r.expire(keep)
		} else if time.Since(r.Mounted) > usedPrecision {
			r.Mounted = time.Now()
		}
		if !r.UntidyUntil.IsZero() {
			untidy = append(untidy, r.ID)
		}
	}
	return untidy
}

// tidySoon frees space for a customer who waits. The leader finishes what takes longer.
func (s *Store) tidySoon(ctx context.Context, owner string, id uint64) {
	const most = 3 * time.Second
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	_ = s.tidy(ctx, owner, id)
}

// tidy deletes a volume's unused objects, and counts the others. A snapshot that is committed meanwhile needs only
// objects of the snapshots and uploads that tidy has seen, or of newer uploads.
func (s *Store) tidy(ctx context.Context, owner string, id uint64) error {
	began := time.Now()
	c, _, err := s.load(ctx, owner)
	hasID := func(r *record) bool { return r.ID == id }
	i := slices.IndexFunc(c.Volumes, hasID)
	if err != nil || i < 0 {
		return err
	}
	seen := c.Volumes[i]
	keptBytes, err := s.deleteUnused(ctx, s.dataPrefix(owner, seen), seen, c.LastNumber)
	if err != nil {
		return err
	}
	for _, u := range seen.Uploads {
		keptBytes += u.Bytes
	}
	return s.update(ctx, owner, func(c *catalog) error {
		i := slices.IndexFunc(c.Volumes, hasID)
		if i < 0 {
			return nil
		}
		r := c.Volumes[i]
		r.StoredBytes = keptBytes + r.SignedBytes - seen.SignedBytes
		if began.After(r.UntidyUntil) && !slices.ContainsFunc(seen.Uploads, func(u *upload) bool { return u.IsClosed }) {
			r.UntidyUntil = time.Time{}
		}
		if r.Name == "" && r.UntidyUntil.IsZero() {
			c.Volumes = slices.Delete(c.Volumes, i, i+1)
		}
		return nil
	})
}

// deleteUnused spares open uploads, and those after lastNumber. It returns the size of the snapshots' objects.
func (s *Store) deleteUnused(ctx context.Context, prefix string, r *record, lastNumber uint64) (keptBytes uint64, _ error) {
	needed := map[volume.Object]bool{}
	for _, snapshot := range r.Snapshots {
		manifest, _ := volume.ParseObject(snapshot.Manifest) // the commit has checked it
		needed[manifest] = true
		if err := s.addPacks(ctx, prefix, snapshot, needed); err != nil {
			return 0, err
		}
	}
	var deletes errgroup.Group
	deletes.SetLimit(deletesAtOnce)
	err := s.list(ctx, prefix, func(listed bucket.Object) error {
		o, err := volume.ParseObject(listed.Key)
		isOpen := slices.ContainsFunc(r.Uploads, func(u *upload) bool { return u.Number == o.Upload && !u.IsClosed })
		switch {
		case err != nil, isOpen, o.Upload > lastNumber:
		case needed[o]:
			keptBytes += counted(o)
		default:
			deletes.Go(func() error {
				_, err := s.call(ctx, bucket.Request{Method: http.MethodDelete, Object: prefix + listed.Key}, nil, nil, http.StatusNotFound)
				return err
			})
		}
		return nil
	})
	return keptBytes, errors.Join(err, deletes.Wait())
}
