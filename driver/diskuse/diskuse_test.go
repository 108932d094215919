package diskuse

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/tools/testneeds"
)

const mib = 1 << 20

func write(t *testing.T, path string, size int) {
	t.Helper()
	testkit.WriteFile(t, path, strings.Repeat("x", size))
}

// measure is what the directory holds in MiB; directories themselves hold little.
func measure(t *testing.T, dir string) int64 {
	t.Helper()
	var m Meter
	if err := m.Tree(t.Context(), dir); err != nil {
		t.Fatal(err)
	}
	m.Removed(os.Getpid())
	return m.Bytes / mib
}

func TestTree(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	write(t, dir+"/a/b/c", 2*mib)
	write(t, dir+"/d/x", 3*mib)
	write(t, other+"/elsewhere", 5*mib)
	if got := measure(t, dir); got != 5 {
		t.Errorf("got %d MiB, want 5", got)
	}
	// A second name, a link that leads out and a file that is mostly a hole hold
	// nothing more.
	if err := errors.Join(os.Link(dir+"/a/b/c", dir+"/second"), os.Symlink(other, dir+"/out"), os.WriteFile(dir+"/hole", nil, 0o644),
		os.Truncate(dir+"/hole", 1<<30)); err != nil {
		t.Fatal(err)
	}
	if got := measure(t, dir); got != 5 {
		t.Errorf("with links and a hole: got %d MiB, want 5", got)
	}
	// What was removed and is kept open still takes its room.
	f, err := os.Open(dir + "/d/x")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(dir + "/d/x"); err != nil {
		t.Fatal(err)
	}
	if got := measure(t, dir); got != 5 {
		t.Errorf("with an open file removed: got %d MiB, want 5", got)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if got := measure(t, dir); got != 2 {
		t.Errorf("after it was closed: got %d MiB, want 2", got)
	}
	if got := measure(t, dir+"/absent"); got != 0 {
		t.Errorf("got %d MiB in no directory", got)
	}
}

// Files without content take inodes, which run out as well.
func TestEmptyFilesCount(t *testing.T) {
	dir := t.TempDir()
	for i := range 1024 {
		write(t, fmt.Sprintf("%s/%d", dir, i), 0)
	}
	if got := measure(t, dir); got != 4 {
		t.Errorf("got %d MiB, want 4", got)
	}
}

// What was removed takes its room for as long as it is mapped.
func TestMappedFilesCount(t *testing.T) {
	testneeds.Root(t)
	dir := t.TempDir()
	write(t, dir+"/x", 3*mib)
	f, err := os.Open(dir + "/x")
	if err != nil {
		t.Fatal(err)
	}
	mapped, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ, unix.MAP_SHARED)
	if err := errors.Join(err, f.Close(), os.Remove(dir+"/x")); err != nil {
		t.Fatal(err)
	}
	if got := measure(t, dir); got != 3 {
		t.Errorf("got %d MiB, want 3", got)
	}
	if err := unix.Munmap(mapped); err != nil {
		t.Fatal(err)
	}
	if got := measure(t, dir); got != 0 {
		t.Errorf("once unmapped: got %d MiB, want none", got)
	}
}

// The root that is made of an image has a device of its own. Of what is mounted
// read-only nothing is the task's.
func TestRemovedInAnOverlay(t *testing.T) {
	testneeds.Root(t)
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	for _, name := range []string{"lower", "upper", "work", "root", "readonly"} {
		if err := os.Mkdir(at(name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.Mount("overlay", at("root"), "overlay", 0, fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", at("lower"), at("upper"), at("work"))); err != nil {
		t.Skipf("needs to mount an overlay: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(at("root"), unix.MNT_DETACH) })
	err := errors.Join(unix.Mount(at("upper"), at("readonly"), "", unix.MS_BIND, ""),
		unix.Mount("", at("readonly"), "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	t.Cleanup(func() { _ = unix.Unmount(at("readonly"), unix.MNT_DETACH) })
	if err != nil {
		t.Fatal(err)
	}
	write(t, at("root/x"), 3*mib)
	write(t, at("upper/others"), 5*mib)
	for _, name := range []string{"root/x", "readonly/others"} {
		f, err := os.Open(at(name))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
	}
	if err := errors.Join(os.Remove(at("root/x")), os.Remove(at("upper/others"))); err != nil {
		t.Fatal(err)
	}
	if got := measure(t, at("upper")); got != 3 {
		t.Errorf("got %d MiB, want 3", got)
	}
}

func TestOtherFileSystemsDontCount(t *testing.T) {
	testneeds.Root(t)
	dir := t.TempDir()
	at := filepath.Join(dir, "mounted")
	if err := os.Mkdir(at, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", at, "tmpfs", 0, ""); err != nil {
		t.Skipf("needs to mount: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(at, unix.MNT_DETACH) })
	write(t, at+"/x", 4*mib)
	if got := measure(t, dir); got != 0 {
		t.Errorf("got %d MiB, want none", got)
	}
}

// Names longer than any path can be are no way to hide, or to tie us up.
func TestDeepTrees(t *testing.T) {
	dir := t.TempDir()
	at, err := unix.Open(dir, unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	for range depthMax + 1 {
		if err != nil {
			t.Fatal(err)
		}
		next := -1
		if err = unix.Mkdirat(at, "deeper", 0o755); err == nil {
			next, err = unix.Openat(at, "deeper", unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		}
		_ = unix.Close(at)
		at = next
	}
	_ = unix.Close(at)
	var m Meter
	if err := m.Tree(t.Context(), dir); !errors.Is(err, ErrTooDeep) {
		t.Errorf("got %v, want ErrTooDeep", err)
	}
}

func TestFileByItself(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(path, make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	var m Meter
	if err := m.Tree(t.Context(), path); err != nil || m.Bytes < 1<<20 {
		t.Errorf("got %d bytes, %v, want the file's", m.Bytes, err)
	}
}
