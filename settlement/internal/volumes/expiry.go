package volumes

import (
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	// A lease keeps only its newest snapshots, so its host can't push those of other writers out.
	leaseSnapshotsMax = 3
	snapshotsMax      = 500
	uploadIdleMax     = time.Hour
	// lateUploadMax is how long after its signature an object is expected to arrive.
	lateUploadMax = 2 * bucket.SignatureLife
	// usedPrecision spares a catalog a write for each reader.
	usedPrecision = 10 * time.Minute
	// inUseFor outlasts the time between two marks of a snapshot that a job mounts.
	inUseFor = time.Hour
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
	r.Dropped++
	r.markUntidy()
}

func (r *record) remove() {
	r.Dropped += uint64(len(r.Snapshots))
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

// limitSnapshots drops the snapshots that were needed least recently, if the volume has too many. Those in use stay.
func (r *record) limitSnapshots() {
	for len(r.Snapshots) > snapshotsMax {
		oldest := -1
		for i, s := range r.Snapshots {
			isInUse := s == r.head() || r.isAheadOfHead(s) || time.Since(time.UnixMilli(s.UsedUnixMs)) < inUseFor
			if !isInUse && (oldest < 0 || r.lastNeeded(i).Before(r.lastNeeded(oldest))) {
				oldest = i
			}
		}
		if oldest < 0 {
			return
		}
		r.drop(r.Snapshots[oldest])
	}
}

func (u *upload) isIdle() bool { return time.Since(u.Active) > uploadIdleMax }

func (r *record) expireUploads() {
	r.closeUploads((*upload).isIdle)
	before := len(r.Uploads)
	r.Uploads = slices.DeleteFunc(r.Uploads, func(u *upload) bool { return u.IsClosed && time.Since(u.Active) > lateUploadMax })
	if len(r.Uploads) < before { // StoredBytes still has their bytes, so no refusal is final until the next count
		r.Dropped++
		r.markUntidy()
	}
}

// unfetchedResults returns a run's last snapshot if the customer has never read all of it, and otherwise nil.
func (r *record) unfetchedResults() (last *joulev1.VolumeSnapshot) {
	for _, s := range r.Snapshots {
		if s.Id > last.GetId() {
			last = s
		}
	}
	if !r.isResults() || last.GetLeaseId() == 0 || last.UsedUnixMs != 0 && last.Id != r.Fetching {
		return nil
	}
	return last
}

// unreadCalls returns when the unfetched results of Python calls were saved, by volume. It leaves out recent ones,
// whose records may not be stored yet.
func (c *catalog) unreadCalls(keep time.Duration) map[string]time.Time {
	unread := map[string]time.Time{}
	for _, r := range c.Volumes {
		last := r.unfetchedResults()
		saved := time.UnixMilli(last.GetCreatedUnixMs())
		if last != nil && strings.HasSuffix(r.Name, volume.CallSuffix) && time.Since(saved) > keep {
			unread[r.Name] = saved
		}
	}
	return unread
}

// releaseResults lets the results in some volumes expire as if they had been fetched.
func (c *catalog) releaseResults(names []string) {
	for _, name := range names {
		r, err := c.find(name)
		if err != nil { // the customer has removed it meanwhile
			continue
		}
		if last := r.unfetchedResults(); last != nil {
			last.UsedUnixMs = max(last.UsedUnixMs, last.CreatedUnixMs)
			r.Fetching = 0
		}
	}
}

// noteRead postpones a snapshot's expiry. Results stay unfetched after a tentative read.
func (r *record) noteRead(s *joulev1.VolumeSnapshot, isTentative bool) {
	if s != nil && s == r.unfetchedResults() {
		r.Fetching = 0
		if isTentative {
			r.Fetching = s.Id
		}
	}
	markUsed(s)
}

// expire drops old snapshots. The newest ones stay, unless the volume is temporary and nobody needs it (rule V2).
func (r *record) expire(keep time.Duration) {
	isNeeded := len(r.Uploads) > 0 || time.Since(r.Mounted) <= keep || r.unfetchedResults() != nil
	var expired []*joulev1.VolumeSnapshot
	for i, s := range r.Snapshots {
		if time.Since(r.lastNeeded(i)) > keep {
			expired = append(expired, s)
		}
	}
	if volume.IsTemporary(r.Name) && len(expired) == len(r.Snapshots) && !isNeeded {
		r.remove()
		return
	}
	for _, s := range expired {
		if s != r.head() && !r.isAheadOfHead(s) {
			r.drop(s)
		}
	}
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
	for i := range c.Volumes {
		r := c.edit(i)
		r.expireUploads()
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
