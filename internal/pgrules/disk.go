package pgrules

import "math"

// MiB is a mebibyte.
const MiB = 1 << 20

// Disk is the disk budget of every copy, in bytes.
type Disk struct {
	Size      int64 // what the customer has asked for
	HostLimit int64 // above this, the host stops the task
}

// Usage is what a member holds of its disk, in bytes.
type Usage struct {
	Data  int64 // tables and indexes
	WAL   int64
	Other int64 // logs, and queries' temporary files
	Spare int64 // second copies: one that is being made, a rehearsal's, abandoned ones
	Free  int64 // on the file system, which others share
}

// Own returns what counts against Disk.Size.
func (u Usage) Own() int64 { return u.Data + u.WAL + u.Other }

// Budget returns what a copy may hold.
func (d Disk) Budget() int64 { return min(d.Size, d.HostLimit) }

// WALMax returns the part of the budget that is reserved for WAL.
func (d Disk) WALMax() int64 { return min(d.Budget()/4, 4096*MiB) }

// BacklogMax returns how much WAL is kept for the bucket, or for a standby. The rest of WALMax is for checkpoints.
func (d Disk) BacklogMax() int64 { return d.WALMax() / 2 }

// limit is the budget, less what second copies take of the host's limit.
func (d Disk) limit(u Usage) int64 { return min(d.Size, d.HostLimit-u.Spare) }

// freeMin is the free space that the file system must keep.
func (d Disk) freeMin() int64 { return min(d.WALMax(), 512*MiB) }

// DataMax returns the size of the data above which writes are refused.
func (d Disk) DataMax(u Usage) int64 {
	limit := d.limit(u)
	return max(min(limit-d.WALMax()-limit/20, u.Data+u.Free-d.freeMin()), 0)
}

// HostHasRoom reports whether the host lets the member hold so many more bytes, with a margin.
func (d Disk) HostHasRoom(u Usage, more int64) bool {
	return more <= u.Free-d.freeMin() && u.Own()+u.Spare+more <= d.HostLimit-d.HostLimit/10
}

// FitsSecondCopy reports whether the host has room for another copy of the data.
func (d Disk) FitsSecondCopy(u Usage) bool { return d.HostHasRoom(u, u.Data+d.BacklogMax()) }

// Level is how full a disk is.
type Level int

// The levels.
const (
	Normal   Level = iota
	Full           // transactions are read-only, unless they ask to write
	Critical       // only `joule db connect` has access
)

// Level returns the level that follows the one before. A level ends only with some room to spare.
func (d Disk) Level(u Usage, before Level) Level {
	limit := d.limit(u)
	spareAt := func(level Level) int64 {
		if before >= level {
			return limit / 50
		}
		return 0
	}
	switch {
	case spareAt(Critical) > d.belowCritical(u), u.Free < d.freeMin()/4:
		return Critical
	case u.Data+spareAt(Full) > d.DataMax(u):
		return Full
	}
	return Normal
}

// belowCritical returns how much the data may grow before the budget's level is Critical.
func (d Disk) belowCritical(u Usage) int64 {
	limit := d.limit(u)
	// A standby keeps up to twice as much WAL for its checkpoints as the primary, so both limits leave room for that.
	return min(limit-d.WALMax()*4/5-u.Data, limit-limit/12-u.Own())
}

// RewriteRoom returns how large the new files of a VACUUM FULL may get. They all pass through the WAL.
func (d Disk) RewriteRoom(u Usage) int64 {
	u.WAL = max(u.WAL, d.BacklogMax())
	return max(min(d.belowCritical(u), u.Free-d.freeMin()/4), 0)
}

// SizeForRewrite returns a larger Size at which new files of so many bytes fit, and writes go on meanwhile.
func (d Disk) SizeForRewrite(u Usage, bytes int64) int64 {
	const step = 100 * MiB
	u.Spare, u.Free = 0, math.MaxInt64/2 // the copies move to hosts with room
	for size := d.Size/step*step + step; ; size += step {
		larger := Disk{Size: size, HostLimit: size}
		if larger.RewriteRoom(u) >= bytes && larger.DataMax(u) >= u.Data+bytes {
			return size
		}
	}
}
