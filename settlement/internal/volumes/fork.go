package volumes

import (
	"bytes"
	"encoding/json"
	"slices"
)

// Copies of a catalog share their frozen records, so that a step copies only the volumes that it uses.

// The limits of a catalog's encoded records. 4 MiB are about 10,000 snapshots.
const singleObjectBytesMax, catalogBytesMax = 4 << 20, 16 << 20

func (c *catalog) fork() *catalog {
	fork := *c
	fork.Volumes = slices.Clone(c.Volumes)
	return &fork
}

// edit returns a volume's record as a copy that may be changed. Every change must go through edit. A change to a shared
// record would show in the catalog that is already confirmed, and changesSince, which compares pointers, would never write
// it to the bucket.
func (c *catalog) edit(i int) *record {
	if shared := c.Volumes[i]; shared.frozen != nil {
		c.Volumes[i] = &record{original: shared}
		_ = json.Unmarshal(shared.frozen, c.Volumes[i]) // freeze has encoded it
	}
	return c.Volumes[i]
}

// freeze ends all edits. A record that hasn't changed is its original again.
func (c *catalog) freeze() {
	for i, r := range c.Volumes {
		if r.frozen != nil {
			continue
		}
		r.frozen, _ = json.Marshal(r) // plain fields can't fail
		if r.original != nil && bytes.Equal(r.frozen, r.original.frozen) {
			c.Volumes[i] = r.original
		}
		r.original = nil
	}
}

func (c *catalog) frozenBytes() (sum int) {
	for _, r := range c.Volumes {
		sum += len(r.frozen)
	}
	return sum
}

func (c *catalog) checkGrowth(before *catalog) error {
	limit := catalogBytesMax
	if c.Version == singleObjectVersion {
		limit = singleObjectBytesMax
	}
	switch {
	case len(c.Volumes) > len(before.Volumes):
		limit -= limit / 4 // the rest is for the snapshots of the tasks that run
	case c.LastNumber == before.LastNumber:
		limit += limit / 2 // a full catalog still takes the marks of readers and of the clean-up
	}
	if size := c.frozenBytes(); size > limit && size > before.frozenBytes() {
		return refuse(insufficient, "the customer has too many volumes and snapshots: remove some")
	}
	return nil
}

// entry is an object of a journal: a whole catalog, or one with only the volumes that have changed.
type entry struct {
	catalog
	Removed []uint64 `json:"removed,omitempty"`
}

func (c *catalog) changesSince(before *catalog) entry {
	e := entry{catalog: catalog{header: c.header, Writes: c.Writes}}
	for _, r := range c.Volumes {
		if i, found := before.index(r.ID); !found || before.Volumes[i] != r {
			e.Volumes = append(e.Volumes, r)
		}
	}
	for _, r := range before.Volumes {
		if _, found := c.index(r.ID); !found {
			e.Removed = append(e.Removed, r.ID)
		}
	}
	return e
}

func (c *catalog) replay(e entry) {
	c.header, c.Writes = e.header, e.Writes
	c.Volumes = slices.DeleteFunc(c.Volumes, func(r *record) bool { return slices.Contains(e.Removed, r.ID) })
	for _, r := range e.Volumes {
		if i, found := c.index(r.ID); found {
			c.Volumes[i] = r
		} else {
			c.Volumes = slices.Insert(c.Volumes, i, r)
		}
	}
}
