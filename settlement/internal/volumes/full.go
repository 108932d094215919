package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A full bucket can't take a change of the catalog, but SeaweedFS still takes an empty object. So a server can record a
// removal in the name of an empty object of the journal: a mark. Release 0.7 takes a mark for a claim.

// removal names a snapshot or an open upload, which share their numbers, or with snapshot 0 a whole volume. The zero value removes nothing.
type removal struct{ volume, snapshot uint64 }

// target returns the volume that a removal changes; nil if the catalog lacks what it names.
func (c *catalog) target(m removal) *record {
	i, exists := c.index(m.volume)
	if !exists || c.Volumes[i].Name == "" {
		return nil
	}
	if _, err := c.Volumes[i].snapshot(m.snapshot); err != nil {
		return nil
	}
	return c.edit(i)
}

func (c *catalog) remove(m removal) {
	r := c.target(m)
	if r == nil {
		if i, exists := c.index(m.volume); exists {
			c.edit(i).closeUploads(func(u *upload) bool { return u.Number == m.snapshot })
		}
		return
	}
	r.setWriter(nil)
	if m.snapshot == 0 {
		r.remove()
		return
	}
	snapshot, _ := r.snapshot(m.snapshot) // target has found it
	r.drop(snapshot)
}

// rank sorts as the position's name does, and is short enough to be part of a mark's name.
func (p position) rank() string { return fmt.Sprintf("%010d_%.12s_%012d", p.epoch, p.writer, p.number) }

// mark returns the position that follows a claim, for a mark. follows is the rank of the last entry that its server has read.
func (p position) mark(m removal, follows string) position {
	p.writer = fmt.Sprint(p.writer, ".", m.volume, ".", m.snapshot, ".", follows)
	return p.next(claimKind)
}

func (p position) asMark() (m removal, follows string, isMark bool) {
	parts := strings.Split(p.writer, ".")
	if len(parts) != 4 {
		return m, "", false
	}
	m.volume, _ = strconv.ParseUint(parts[1], 10, 64) // no volume has the number 0
	m.snapshot, _ = strconv.ParseUint(parts[2], 10, 64)
	return m, parts[3], true
}

// entriesOf returns a journal without its claims. Like a whole catalog, a mark overrides the late writes that its server
// hasn't read, because they may need objects that this server has deleted since.
func entriesOf(all []position) (entries []position) {
	highest := "~"
	for _, p := range slices.Backward(all) {
		_, follows, isMark := p.asMark()
		if p.rank() > highest || p.kind == claimKind && !isMark {
			continue
		}
		entries = append(entries, p)
		if isMark {
			highest = follows
		}
	}
	slices.Reverse(entries)
	return entries
}

// fullWriteWait bounds a write that has an alternative, because a write to a full bucket may hang.
const fullWriteWait = repeatFor + 2*answerTime

// marking is a storage that saves a removal as a mark.
type marking struct {
	journal
	removal *removal
}

func (j *marking) save(ctx context.Context, c *catalog) error {
	var m removal
	if c != j.current { // otherwise it was refused, or is recorded already
		m = *j.removal
	}
	j.current = nil
	if err := j.put(ctx, j.last.mark(m, j.lastRead), nil); err != nil {
		return err
	}
	_, err := j.confirm(ctx, "")
	return err
}

// removeWithMark records the removal that change makes and sets, and deletes the objects that no snapshot needs then.
// It acts as another server would, because the customer's queue may be waiting for a write that hangs.
// The mark comes first, or a crash would leave a snapshot that is listed but has no objects.
func (s *Store) removeWithMark(ctx context.Context, owner string, m *removal, change func(*catalog) error) error {
	t := &transaction{ctx: ctx, do: change, isChange: true}
	c, err := commitBatch(ctx, &marking{journal{store: s, owner: owner}, m}, []*transaction{t})
	if err != nil {
		return err
	}
	if t.err != nil {
		return t.err
	}
	for _, r := range c.Volumes {
		if r.ID == m.volume || m.volume == 0 && !r.UntidyUntil.IsZero() {
			_, _, _ = s.deleteUnused(ctx, s.dataPrefix(owner, r), r, c.LastNumber) // the next clean-up tries again
		}
	}
	return nil
}

// cleanUpWithMarks closes a full bucket's idle uploads, and deletes unused objects. The upload that has filled the bucket
// can't record its own failure, and would otherwise keep its objects for ever.
func (s *Store) cleanUpWithMarks(ctx context.Context, owner string) error {
	for {
		var m removal
		err := s.removeWithMark(ctx, owner, &m, func(c *catalog) error {
			m = c.idleUpload()
			c.remove(m)
			return nil
		})
		if err != nil || m.volume == 0 {
			return err
		}
	}
}

// idleUpload returns the zero value if there is none.
func (c *catalog) idleUpload() removal {
	for _, r := range c.Volumes {
		for _, u := range r.Uploads {
			if !u.IsClosed && u.isIdle() {
				return removal{r.ID, u.Number}
			}
		}
	}
	return removal{}
}

// deleteThenRemove removes a whole volume from a full bucket that refuses even a mark. The manifests go first, so after a
// crash no upload builds on packs that are gone, and the removal can be repeated.
func (s *Store) deleteThenRemove(ctx context.Context, owner, name string, m removal, change func(*catalog) error) error {
	c, err := s.load(ctx, owner)
	if err != nil {
		return err
	}
	if m.volume != 0 && c.target(m) == nil { // an earlier try's write has arrived, and a new volume may have the name
		return nil
	}
	r, err := c.find(name)
	if err != nil {
		return err
	}
	prefix := s.dataPrefix(owner, r)
	var manifests []string
	for _, snapshot := range r.Snapshots {
		manifests = append(manifests, prefix+snapshot.Manifest)
	}
	if err := change(c); err != nil { // c is a copy, so this only checks
		return err
	}
	if err := s.deleteAll(ctx, manifests); err != nil {
		return err
	}
	if _, _, err := s.deleteUnused(ctx, prefix, &record{}, c.LastNumber); err != nil {
		return err
	}
	if err := s.update(ctx, owner, change); err != nil {
		return refuse(unavailable, "the files of volume %q are deleted, but it is still listed, so remove it again later: %v", name, err)
	}
	return nil
}

func isBucketFault(err error) bool {
	refusal, is := errors.AsType[*Error](err)
	return is && refusal.Reason == unavailable
}
