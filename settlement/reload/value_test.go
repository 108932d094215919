package reload

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

func TestValueFollowsItsFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	write := func(path, text string) error { // always with the same time
		return errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)))
	}
	loads := 0
	load := func() (string, error) {
		loads++
		b, err := os.ReadFile(path)
		return string(b), err
	}
	if _, err := New(load, path); err == nil {
		t.Error("a missing file: got no error")
	}
	if err := write(path, "first"); err != nil {
		t.Fatal(err)
	}
	v, err := New(load, path, "")
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		name, want string
		loads      int
		change     func() error
	}{
		{"unchanged", "first", 0, func() error { v.compared = time.Time{}; return nil }},
		{"rewritten", "two", 1, func() error { return write(path, "two") }},
		{"renamed over", "six", 1, func() error { return errors.Join(write(path+".new", "six"), os.Rename(path+".new", path)) }},
		{"same size and time", "ten", 1, func() error { v.compared = time.Time{}; return write(path, "ten") }},
		{"removed", "ten", 1, func() error { return os.Remove(path) }},
		{"linked", "one", 1, func() error { return errors.Join(write(path+".1", "one"), os.Symlink(path+".1", path)) }},
	} {
		if err := step.change(); err != nil {
			t.Fatal(err)
		}
		loads = 0
		if got := v.Get(); got != step.want || loads != step.loads {
			t.Errorf("%s: got %q after %d loads, want %q after %d", step.name, got, loads, step.want, step.loads)
		}
	}
}

func TestPipeIsReadOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	go func() { _ = os.WriteFile(path, []byte("secret"), 0o600) }()
	v, err := New(func() ([]byte, error) { return os.ReadFile(path) }, path)
	if err != nil {
		t.Fatal(err)
	}
	v.compared = time.Time{}
	if got := string(v.Get()); got != "secret" {
		t.Errorf("got %q", got)
	}
}
