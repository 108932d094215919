package diskuse

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Space is a file system's capacity and state, from statfs.
type Space struct {
	Free, Total      uint64 // bytes; Free for others than root
	FreeFiles, Files uint64 // Files 0: it doesn't count them
	InMemory         bool
	ReadOnly         bool
}

// Statfs asks a file system for its Space.
func Statfs(path string) (Space, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return Space{}, fmt.Errorf("statfs %q: %w", path, err)
	}
	return Space{
		Free: s.Bavail * uint64(s.Bsize), Total: s.Blocks * uint64(s.Bsize),
		FreeFiles: s.Ffree, Files: s.Files,
		InMemory: s.Type == unix.TMPFS_MAGIC || s.Type == unix.RAMFS_MAGIC,
		ReadOnly: s.Flags&unix.ST_RDONLY != 0,
	}, nil
}

// A disk with less free space or fewer free inodes counts as full: tasks couldn't write,
// and hostd couldn't record their usage. On a small disk the threshold is a fraction of its
// size.
const (
	freeBytesMin     = 256 << 20
	freeFilesMin     = 10_000
	smallDiskDivisor = 20
)

// Problem returns why tasks can't use this file system and what to do, or "" if they can. A
// disk that was full needs a quarter more than the threshold, so that the host's health
// doesn't flap.
func (s Space) Problem(wasFull bool) (problem, advice string) {
	room, files := min(freeBytesMin, s.Total/smallDiskDivisor), min(freeFilesMin, s.Files/smallDiskDivisor)
	if wasFull {
		room, files = room+room/4, files+files/4
	}
	switch {
	case s.ReadOnly:
		return "is on a read-only file system", "mount it read-write"
	case s.Free < room:
		return "is full", "make room"
	case s.Files > 0 && s.FreeFiles < files:
		return "is full: its disk can hold no more files", "make room"
	}
	return "", ""
}
