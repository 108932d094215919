package volumes

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
)

const (
	cleanUpEvery = 5 * time.Minute
	// cleanUpWriteWait keeps a full bucket, whose writes may hang, from holding up its own clean-up.
	cleanUpWriteWait = 45 * time.Second
)

// Run is a duty of the leader. It expires snapshots, and deletes the objects that none needs.
func (s *Store) Run(ctx context.Context) {
	defer s.queues.Clear() // frees the catalogs
	s.tally.readAt.Clear() // another leader may have changed them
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
		errs = append(errs, s.cleanUpCatalog(ctx, o.Key, live))
		return nil
	})
	return errors.Join(append(errs, err)...)
}

func (s *Store) cleanUpCatalog(ctx context.Context, owner string, live map[string][]string) error {
	var seen *catalog
	var untidy []uint64
	meter := s.meterOf(owner)
	meter.forgetExpired()
	unrecorded := s.unrecordedCalls(ctx, owner)
	writing, cancel := context.WithTimeout(ctx, cleanUpWriteWait)
	defer cancel()
	err := s.update(writing, owner, func(c *catalog) error {
		c.Downloads = meter.current(c.Downloads)
		c.releaseResults(unrecorded)
		seen, untidy = c, c.expire(s.Keep, live[c.Namespace])
		return nil
	})
	if isBucketFault(err) && len(untidy) > 0 && s.UsesJournal() { // a full bucket needs the deletions most
		return errors.Join(err, s.cleanUpWithMarks(ctx, owner))
	}
	if err != nil {
		return err
	}
	return errors.Join(s.tidyAll(ctx, owner, untidy), s.sweep(ctx, owner, seen), s.trimJournal(ctx, owner))
}

// unrecordedCalls returns the volumes with unread results of Python calls whose records have expired (rule V2).
// It asks only before the day's sweep, because the answer may take all of the customer's records.
func (s *Store) unrecordedCalls(ctx context.Context, owner string) []string {
	c, err := s.load(ctx, owner)
	if err != nil || c.Swept == today() { // the caller's next step reports the error
		return nil
	}
	saved := c.unreadCalls(s.Keep)
	if len(saved) == 0 {
		return nil
	}
	names, err := s.Unrecorded(ctx, c.Namespace, saved)
	if err != nil {
		s.Log.WarnContext(ctx, "can't read the records of runs, so unread results stay for another day", "error", err)
		return nil
	}
	return names
}

func today() string { return time.Now().UTC().Format(time.DateOnly) }

// sweep lists all of a customer's objects once a day. A slow request can store its object long after its signature has expired.
func (s *Store) sweep(ctx context.Context, owner string, seen *catalog) error {
	day := today()
	if seen.Swept == day {
		return nil
	}
	prefix := s.ownersPrefix(owner)
	stored := map[uint64]uint64{}
	var orphans []string
	var untidy []uint64
	err := s.list(ctx, prefix, func(listed bucket.Object) error {
		dir, name, _ := strings.Cut(listed.Key, "/")
		id, idErr := strconv.ParseUint(dir, 10, 64)
		o, nameErr := volume.ParseObject(name)
		_, exists := seen.index(id)
		switch {
		// An upload with a higher number began after seen was read. Its volume may be new too, and would be deleted as an
		// orphan.
		case idErr != nil, nameErr != nil, o.Upload > seen.LastNumber:
		case exists:
			stored[id] += counted(o)
		default:
			orphans = append(orphans, prefix+listed.Key)
		}
		return nil
	})
	for _, r := range seen.Volumes {
		if stored[r.ID] > r.StoredBytes {
			untidy = append(untidy, r.ID)
		}
	}
	if err := errors.Join(err, s.deleteAll(ctx, orphans), s.tidyAll(ctx, owner, untidy)); err != nil {
		return err
	}
	return s.update(ctx, owner, func(c *catalog) error {
		c.Swept = day
		return nil
	})
}

// tidySoon frees space for a caller who waits. The next clean-up finishes what takes longer.
func (s *Store) tidySoon(ctx context.Context, owner string, ids ...uint64) {
	const most = 3 * time.Second
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	_ = s.tidyAll(ctx, owner, ids)
}

func (s *Store) tidyAll(ctx context.Context, owner string, ids []uint64) error {
	var all errgroup.Group
	all.SetLimit(requestsAtOnce)
	for _, id := range ids {
		all.Go(func() error { return s.tidy(ctx, owner, id) })
	}
	return all.Wait()
}

// tidy deletes a volume's unused objects, and counts the others. A snapshot that is committed meanwhile needs only
// objects of the snapshots and uploads that tidy has seen, or of newer uploads.
func (s *Store) tidy(ctx context.Context, owner string, id uint64) error {
	began := time.Now()
	var before *catalog
	// This is an update, although it changes nothing. load could show a late write that the next epoch overrides. If that
	// write had dropped a snapshot, the snapshot would come back without its objects.
	err := s.update(ctx, owner, func(c *catalog) error {
		before = c
		return nil
	})
	if err != nil {
		return err
	}
	i, exists := before.index(id)
	if !exists {
		return nil
	}
	seen := before.Volumes[i]
	keptBytes, garbageBytes, err := s.deleteUnused(ctx, s.dataPrefix(owner, seen), seen, before.LastNumber)
	if err != nil {
		return err
	}
	for _, u := range seen.Uploads {
		keptBytes += u.Bytes
	}
	hasGarbage := garbageBytes > 0 || slices.ContainsFunc(seen.Uploads, func(u *upload) bool { return u.IsClosed })
	return s.update(ctx, owner, func(c *catalog) error {
		i, exists := c.index(id)
		if !exists {
			return nil
		}
		r := c.edit(i)
		// What was signed during the listing counts on top. Otherwise each clean-up would give a running upload its quota
		// back.
		r.StoredBytes = keptBytes + garbageBytes + r.SignedBytes - seen.SignedBytes
		r.GarbageBytes, r.DroppedCounted, r.Tidied = garbageBytes, seen.Dropped, began
		if began.After(r.UntidyUntil) {
			r.UntidyUntil = time.Time{}
		}
		if hasGarbage && r.UntidyUntil.IsZero() {
			r.UntidyUntil = began
		}
		// A removed volume keeps its record for as long as objects can still arrive. Without it, they would count against no
		// quota.
		if r.Name == "" && r.UntidyUntil.IsZero() {
			c.Volumes = slices.Delete(c.Volumes, i, i+1)
		}
		return nil
	})
}

// deleteUnused spares open uploads, those after lastNumber, and the garbage that a signature could still bring back.
// It returns the size of the snapshots' objects, and of that garbage.
func (s *Store) deleteUnused(ctx context.Context, prefix string, r *record, lastNumber uint64) (keptBytes, garbageBytes uint64, _ error) {
	needed := map[volume.Object]bool{}
	for _, snapshot := range r.Snapshots {
		manifest, _ := volume.ParseObject(snapshot.Manifest) // the commit has checked it
		needed[manifest] = true
		if err := s.addPacks(ctx, prefix, snapshot, needed); err != nil {
			return 0, 0, err
		}
	}
	var unused []string
	err := s.list(ctx, prefix, func(listed bucket.Object) error {
		o, err := volume.ParseObject(listed.Key)
		i := slices.IndexFunc(r.Uploads, func(u *upload) bool { return u.Number == o.Upload })
		countsWithUpload := i >= 0 && !r.Uploads[i].IsCommitted
		arrived, _ := time.Parse(time.RFC3339, listed.LastModified) // without a time, it counts as old
		switch {
		case err != nil, i >= 0 && !r.Uploads[i].IsClosed, o.Upload > lastNumber:
		case needed[o]:
			keptBytes += counted(o)
		// The object's signature may still be valid. If it were deleted and no longer counted, its sender could store it
		// again, beyond the quota (rule V3).
		case !countsWithUpload && !r.UntidyUntil.IsZero() && time.Since(arrived) <= bucket.SignatureLife:
			garbageBytes += counted(o)
		default:
			unused = append(unused, prefix+listed.Key)
		}
		return nil
	})
	return keptBytes, garbageBytes, errors.Join(err, s.deleteAll(ctx, unused))
}
