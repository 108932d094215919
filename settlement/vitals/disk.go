package vitals

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Disk is the room on a file system, in bytes.
type Disk struct {
	Size, Free uint64
	DaysLeft   float64 // until it is full, at the pace of the last day; 0: it doesn't fill, or it is too early to tell
	NextBackup uint64  // the part of Free that the next scheduled backup needs; it may exceed Free
}

const (
	sampleEvery = 10 * time.Minute
	trendMin    = 6 * time.Hour // over less, one snapshot of the ledger would look like a trend
	trendMax    = 24 * time.Hour
)

// DiskWatch follows the free space under a directory. It samples only when it is read.
type DiskWatch struct {
	Dir string

	mu      sync.Mutex
	samples []sample // oldest first
}

type sample struct {
	at   time.Time
	free uint64
}

// Read measures the disk; nil if that fails.
func (w *DiskWatch) Read() *Disk {
	var st unix.Statfs_t
	if err := unix.Statfs(w.Dir, &st); err != nil || st.Blocks == 0 {
		return nil
	}
	free := st.Bavail * uint64(st.Bsize)
	return &Disk{Size: st.Blocks * uint64(st.Bsize), Free: free, DaysLeft: w.daysLeft(time.Now(), free)}
}

// daysLeft records a sample and extrapolates from the oldest.
func (w *DiskWatch) daysLeft(now time.Time, free uint64) float64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := len(w.samples); n == 0 || now.Sub(w.samples[n-1].at) >= sampleEvery {
		w.samples = append(w.samples, sample{now, free})
	}
	for len(w.samples) > 1 && now.Sub(w.samples[1].at) >= trendMax {
		w.samples = w.samples[1:]
	}
	first := w.samples[0]
	if now.Sub(first.at) < trendMin || free >= first.free {
		return 0
	}
	return float64(free) / float64(first.free-free) * now.Sub(first.at).Hours() / 24
}
