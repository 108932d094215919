package raftstore

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/joulecloud/joule/raftstore/faultfs"
)

// atEachOperation runs a test with each of a process's disk operations failing, or being its last.
// It ends with the first run in which the process needed fewer operations.
func atEachOperation(t *testing.T, test func(t *testing.T, disk *faultfs.Disk)) {
	t.Parallel()
	for name, fault := range map[string]error{"killed": faultfs.ErrPower, "failed": faultfs.ErrIO} {
		for at := 1; ; at++ {
			disk := faultfs.New()
			disk.StrictNames = true
			disk.Fault = func(op faultfs.Op) error {
				if op.N == at {
					return fault
				}
				return nil
			}
			test(t, disk)
			if t.Failed() {
				t.Fatalf("%s at operation %d", name, at)
			}
			if disk.Ops() < at {
				break
			}
		}
	}
}

func cutPower(disk *faultfs.Disk) *faultfs.Disk {
	return disk.Restart(rand.New(rand.NewPCG(1, 1)), faultfs.KeptNothing)
}

func mustOpenDisk(t *testing.T, disk *faultfs.Disk, meta *faultfs.Meta) *diskLog {
	t.Helper()
	d, err := openDisk(disk, meta.On(disk))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.wal.Close() }) // its disk may be gone
	return d
}

// adopt takes all that the log shows for acknowledged, as Raft does after a start.
func (d *diskLog) adopt() error {
	first, firstErr := d.log.FirstIndex()
	last, lastErr := d.log.LastIndex()
	term, termErr := d.log.GetUint64([]byte("CurrentTerm"))
	d.last, d.term = last, term
	for i := max(first, 1); i <= last; i++ {
		var entry raft.Log
		if err := d.log.GetLog(i, &entry); err != nil {
			return err
		}
		d.entries[i] = string(entry.Data)
	}
	return errors.Join(firstErr, lastErr, termErr)
}

func TestP1_WhatARestartedLogShowsIsOnDisk(t *testing.T) {
	for name, steps := range map[string]int{"idle until the power goes": 0, "written to": 3} {
		t.Run(name, func(t *testing.T) {
			atEachOperation(t, func(t *testing.T, disk *faultfs.Disk) {
				meta := faultfs.NewMeta(disk)
				if first, err := openDisk(disk, meta); err == nil {
					_ = first.use(rand.New(rand.NewPCG(2, 2)), 25) // the fault ends it
					_ = first.wal.Close()
				}
				disk = disk.Kill()
				second := mustOpenDisk(t, disk, meta)
				if err := errors.Join(second.adopt(), second.use(rand.New(rand.NewPCG(3, 3)), steps)); err != nil {
					t.Fatal(err)
				}
				third := mustOpenDisk(t, cutPower(disk), second.meta)
				if err := second.acknowledged(third); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestP1_ASnapshotThatARestartFindsIsOnDisk(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	start := func(t *testing.T, disk *faultfs.Disk) uint64 {
		s, err := OpenSnapshots(disk.VFS(), "/snapshots", 2, quiet)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.tidy(); err != nil {
			t.Fatal(err)
		}
		return newest(t, s)
	}
	atEachOperation(t, func(t *testing.T, disk *faultfs.Disk) {
		if s, err := OpenSnapshots(disk.VFS(), "/snapshots", 2, quiet); err == nil {
			_ = writeSnapshot(s, 10) // the fault may end it
		}
		disk = disk.Kill()
		found := start(t, disk)
		if left := start(t, cutPower(disk)); left != found {
			t.Errorf("the restart found snapshot %d, and the power cut left %d", found, left)
		}
	})
}

// logWithUnsyncedEnd returns a disk whose process was killed before it had synced entry 3.
func logWithUnsyncedEnd(t *testing.T) (*faultfs.Disk, *faultfs.Meta) {
	disk := faultfs.New()
	d := mustOpenDisk(t, disk, faultfs.NewMeta(disk))
	for index := range uint64(3) {
		if index == 2 {
			disk.SetFault(func(op faultfs.Op) error { return map[string]error{"sync": faultfs.ErrPower}[op.Kind] })
		}
		err := d.log.StoreLog(&raft.Log{Index: index + 1, Term: 7, Data: slices.Repeat([]byte("x"), 100)})
		if (err != nil) != (index == 2) {
			t.Fatalf("entry %d: %v", index+1, err)
		}
	}
	return disk.Kill(), d.meta
}

func TestP1_ADamagedEntryIsNotCopied(t *testing.T) {
	t.Parallel()
	disk, meta := logWithUnsyncedEnd(t)
	files := disk.Paths(diskDir)
	disk.Flip(files[0], 8*100) // in the first entry's data
	if _, err := openDisk(disk, meta.On(disk)); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
	if got := disk.Paths(diskDir); !slices.Equal(got, files) {
		t.Errorf("got the files %q, want %q", got, files)
	}
}

func TestP1_OnlyALogInDoubtIsCopied(t *testing.T) {
	t.Parallel()
	disk, meta := logWithUnsyncedEnd(t)
	original := disk.Paths(diskDir)
	meta = mustOpenDisk(t, disk, meta).meta
	copied := disk.Paths(diskDir)
	disk = disk.Kill()
	mustOpenDisk(t, disk, meta)
	if got := disk.Paths(diskDir); slices.Equal(copied, original) || !slices.Equal(got, copied) {
		t.Errorf("got %q, %q after one start, and %q after two; want one copy", original, copied, got)
	}
}

// A server on a full disk starts again and again, and must not take the room that its operator frees.
func TestP1_AFailedCopyLeavesNoFile(t *testing.T) {
	t.Parallel()
	disk, meta := logWithUnsyncedEnd(t)
	files := disk.Paths(diskDir)
	disk.Capacity = 5000 // one segment
	if _, err := openDisk(disk, meta.On(disk)); !errors.Is(err, faultfs.ErrFull) {
		t.Errorf("got %v, want a full disk", err)
	}
	if got := disk.Paths(diskDir); !slices.Equal(got, files) {
		t.Errorf("got the files %q, want %q", got, files)
	}
}
