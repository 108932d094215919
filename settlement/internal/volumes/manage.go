package volumes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

func checkName(name string) error {
	if err := volume.CheckName(name); err != nil {
		return refuse(invalid, "name: %v", err)
	}
	return nil
}

func (r *record) describe() *joulev1.Volume {
	return &joulev1.Volume{Name: r.Name, StoredBytes: r.StoredBytes, Snapshots: r.Snapshots, OnlySuppliers: r.OnlySuppliers}
}

// List returns one volume with its snapshots, or with "" all volumes with their newest ones.
func (s *Store) List(ctx context.Context, customer ledger.Customer, name string) (*joulev1.ListVolumesResponse, error) {
	if err := checkName(cmp.Or(name, "all")); err != nil {
		return nil, err
	}
	c, err := s.load(ctx, ownerOf(customer))
	if err == nil && name != "" {
		_, err = c.find(name)
	}
	if err != nil {
		return nil, err
	}
	out := &joulev1.ListVolumesResponse{StoredBytes: c.storedBytes(), QuotaBytes: s.Quota(customer.Name)}
	out.DownloadedBytes = s.meterOf(ownerOf(customer)).current(c.Downloads).Bytes
	if limit, isLimited := s.DownloadLimit(customer.Name); isLimited {
		out.DownloadLimitBytes = &limit
	}
	for _, r := range c.Volumes {
		if r.Name == "" || name != "" && r.Name != name {
			continue
		}
		v := r.describe()
		if name == "" && r.head() != nil {
			v.Snapshots = []*joulev1.VolumeSnapshot{r.head()}
		}
		standing, err := s.standingOfWriter(ctx, r)
		if err != nil {
			return nil, err
		}
		if standing == Running {
			v.Writer = r.Writer.Job
		}
		out.Volumes = append(out.Volumes, v)
	}
	slices.SortFunc(out.Volumes, func(a, b *joulev1.Volume) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// findToChange returns a volume that exists, and that no task is writing.
func (s *Store) findToChange(ctx context.Context, c *catalog, name string) (*record, error) {
	r, err := c.find(name)
	if err != nil {
		return nil, err
	}
	return r, s.dismissWriter(ctx, r)
}

// RollBack adds a snapshot with an earlier one's content and supplier.
func (s *Store) RollBack(ctx context.Context, customer ledger.Customer, name string, id uint64) (added *joulev1.VolumeSnapshot, _ error) {
	if id == 0 {
		return nil, refuse(invalid, "snapshot: required")
	}
	if err := checkName(name); err != nil {
		return nil, err
	}
	err := s.update(ctx, ownerOf(customer), func(c *catalog) error {
		r, err := s.findToChange(ctx, c, name)
		if err != nil {
			return err
		}
		earlier, err := r.snapshot(id)
		if err != nil {
			return err
		}
		added = proto.CloneOf(earlier)
		added.Id, added.CreatedUnixMs, added.UsedUnixMs = c.nextNumber(), time.Now().UnixMilli(), 0
		added.Salvaged = false
		r.add(added)
		r.limitSnapshots()
		return nil
	})
	return added, err
}

// Limit sets the suppliers whose hosts may use a volume. It holds for the next request of a task that runs.
func (s *Store) Limit(ctx context.Context, customer ledger.Customer, name string, suppliers []string) (v *joulev1.Volume, _ error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	err := s.update(ctx, ownerOf(customer), func(c *catalog) error {
		if _, err := c.find(name); err != nil {
			if err := s.checkSolvent(ctx, customer); err != nil {
				return err
			}
		}
		r := c.findOrAdd(name)
		r.OnlySuppliers = slices.Compact(slices.Sorted(slices.Values(suppliers)))
		v = r.describe()
		return nil
	})
	return v, err
}

// Remove deletes a snapshot that isn't the newest, or with 0 the volume. It returns the volume as it was.
// It needs no room in the bucket.
func (s *Store) Remove(ctx context.Context, customer ledger.Customer, name string, id uint64) (v *joulev1.Volume, _ error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	var m removal
	change := func(c *catalog) error {
		if m.volume != 0 && c.target(m) == nil { // an earlier try's write has arrived after all
			return nil
		}
		r, err := s.findToChange(ctx, c, name)
		if err != nil {
			return err
		}
		snapshot, err := r.snapshot(id)
		if err != nil {
			return err
		}
		if id != 0 && snapshot == r.head() {
			return refuse(conflict, "snapshot %d is the newest of volume %q: roll back first", id, name)
		}
		v, m = proto.CloneOf(r.describe()), removal{r.ID, id}
		c.remove(m)
		return nil
	}
	owner := ownerOf(customer)
	writing, cancel := context.WithTimeout(ctx, fullWriteWait)
	defer cancel()
	err := s.update(writing, owner, change)
	if err == nil {
		s.tidySoon(ctx, owner, m.volume)
	}
	if isBucketFault(err) && s.UsesJournal() {
		err = s.removeWithMark(ctx, owner, &m, change)
	}
	if fault, is := errors.AsType[*Error](err); is && fault.isFull && id == 0 {
		err = s.deleteThenRemove(ctx, owner, name, m, change)
	}
	return v, err
}
