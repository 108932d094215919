package pgrules

import "slices"

// SegmentBytes is the size of a WAL segment. Small ones make a failover quicker: the last is copied once and sent twice.
const SegmentBytes = 2 * MiB

const (
	windowMs    = 3000 // the backlog may be what the archive has taken in this time
	stallMs     = 5000 // without progress, after which the bucket counts as unreachable
	segmentsMin = 4    // a backlog of this size never slows a writer
)

// Verdict is what the primary does about the WAL that waits for the bucket.
type Verdict int

// The verdicts.
const (
	Proceed Verdict = iota
	Pause           // the writers, so that the archive catches up
	Drop            // the waiting WAL, to save the disk
)

// Backlog decides about the WAL that waits for the bucket.
//
// While the bucket works, writers are slowed to its speed, and no WAL is dropped. While it doesn't, writers go on, and
// the WAL is dropped at Disk.BacklogMax. After an outage, writers get half of the archive's speed until it has caught up.
type Backlog struct {
	Disk Disk

	started    bool
	waiting    []string
	progressMs int64
	archivedMs []int64 // when each of the segments of the last windowMs was archived
	ceiling    int64   // bytes
}

// Next takes the names of the waiting segments in order, and whether the last attempt to archive one has failed.
func (b *Backlog) Next(nowMs int64, waiting []string, failing bool) Verdict {
	archived := b.countArchived(nowMs, waiting)
	size := int64(len(waiting)) * SegmentBytes
	if !b.started || failing || nowMs-b.progressMs > stallMs {
		b.ceiling = size + segmentsMin*SegmentBytes
	} else {
		recent := min(int64(len(b.archivedMs))*SegmentBytes, b.Disk.BacklogMax()/2)
		b.ceiling = max(b.ceiling-archived*SegmentBytes/2, recent, segmentsMin*SegmentBytes)
	}
	b.started = true

	switch {
	case size >= b.Disk.BacklogMax() && failing:
		b.waiting = nil
		return Drop
	case size >= b.Disk.BacklogMax(), size > b.ceiling:
		return Pause
	}
	return Proceed
}

// countArchived returns how many segments have stopped waiting since the previous call.
func (b *Backlog) countArchived(nowMs int64, waiting []string) (archived int64) {
	for _, name := range b.waiting {
		_, waits := slices.BinarySearch(waiting, name)
		if !waits {
			archived++
			b.archivedMs = append(b.archivedMs, nowMs)
		}
	}
	b.archivedMs = slices.DeleteFunc(b.archivedMs, func(at int64) bool { return nowMs-at > windowMs })
	if archived > 0 || len(b.waiting) == 0 {
		b.progressMs = nowMs
	}
	b.waiting = waiting
	return archived
}
