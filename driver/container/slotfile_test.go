package container

import (
	"os"
	"strings"
	"testing"
)

// Whoever has the file open reads each epoch whole, and no trace of a longer one.
func TestSlotFile(t *testing.T) {
	dir := t.TempDir()
	if err := WriteSlotFile(dir, 1); err != nil {
		t.Errorf("a task of before there was the file: %v", err)
	}
	m, err := slotFile(dir)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(m.Source); err != nil || info.Mode().Perm() != 0o644 || !m.ReadOnly {
		t.Errorf("got %v, %v, read-only %t", info, err, m.ReadOnly)
	}
	f, err := os.Open(m.Source)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	read := func() string {
		b := make([]byte, 64)
		n, _ := f.ReadAt(b, 0)
		return strings.TrimSpace(string(b[:n]))
	}
	if got := read(); got != "0" {
		t.Errorf("before it is told: got %q", got)
	}
	for epoch, want := range map[uint32]string{1<<32 - 1: "4294967295", 7: "7", 0: "0"} {
		if err := WriteSlotFile(dir, epoch); err != nil {
			t.Fatal(err)
		}
		if got := read(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
