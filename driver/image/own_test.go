package image

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/tools/testneeds"
)

// What the host puts into a task's directory becomes the task's, at any time and
// depth; what a link of the task's leads to doesn't.
func TestOwner(t *testing.T) {
	s := newStore(t)
	const first = idsFirst
	dir, host := secretsDir(t), filepath.Join(t.TempDir(), "shadow")
	put(t, host)
	put(t, dir+"/before/token")
	task := &rootRecord{ID: "task", Owned: []string{dir}, IDs: IDs{First: first}}
	if err := s.own(task); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"", "/before", "/before/token"} {
		if st := statOf(t, dir+name); st.Uid != first {
			t.Errorf("%q, which was there before: got owner %d, want %d", name, st.Uid, first)
		}
	}
	put(t, dir+"/token")
	put(t, dir+"/new/deep/token")
	wantOwner(t, dir+"/token", first)
	wantOwner(t, dir+"/new/deep/token", first)
	// Written anew by its name, as tokens and templates are, and for another user.
	put(t, dir+"/.token")
	if err := errors.Join(os.Chown(dir+"/.token", 7, 7), os.Rename(dir+"/.token", dir+"/token")); err != nil {
		t.Fatal(err)
	}
	wantOwner(t, dir+"/token", first+7)

	if err := errors.Join(os.Symlink(host, dir+"/link"), os.RemoveAll(dir+"/new"), os.Symlink(filepath.Dir(host), dir+"/new")); err != nil {
		t.Fatal(err)
	}
	wantOwner(t, dir+"/link", first)
	wantOwner(t, dir+"/new", first)
	// More than is looked at is no fault, and the rest goes on.
	for i := range 2 * ownDirsMax {
		put(t, fmt.Sprintf("%s/many/%d/x", dir, i))
	}
	for i := range 2 * ownFilesMax {
		put(t, fmt.Sprintf("%s/%d", dir, i))
	}
	put(t, dir+"/last")
	wantOwner(t, dir+"/last", first)
	wantOwner(t, host, 0)
	if _, watched := inotifies(t); watched > ownDirsMax {
		t.Errorf("got %d watches for one task, want %d at most", watched, ownDirsMax)
	}

	// The next process takes in what came while there was none.
	s.disown(task.ID)
	if _, watched := inotifies(t); watched > 0 {
		t.Errorf("got %d watches for no task", watched)
	}
	put(t, dir+"/meanwhile")
	if err := s.own(task); err != nil {
		t.Fatal(err)
	}
	wantOwner(t, dir+"/meanwhile", first)
}

// The kernel counts what tasks make in their user namespaces against host root,
// so one task can leave it no inotify instance, and no watch. Others get what is
// theirs all the same. The test above runs again in a namespace without them.
func TestOwnerWithoutInotify(t *testing.T) {
	testneeds.Root(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, limit := range []string{"max_inotify_instances", "max_inotify_watches"} {
		cmd := exec.Command("/bin/sh", "-ec", `echo 0 > /proc/sys/user/`+limit+`; exec "$@"`, "sh", self, "-test.v", "-test.run=^TestOwner$")
		ids := []syscall.SysProcIDMap{{Size: idsFirst + IDsPerTask}}
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS, UidMappings: ids, GidMappings: ids}
		out, err := cmd.CombinedOutput()
		if errors.Is(err, syscall.EPERM) {
			t.Skipf("needs root and a user namespace: %v", err)
		}
		if err != nil || !strings.Contains(string(out), "with a delay") {
			t.Errorf("%s: got %v, want a warning and no fault:\n%s", limit, err, out)
		}
	}
}

// However many tasks there are, they take one inotify instance. What one of them
// does fills no queue, and should events be lost, none of the others waits for
// ever.
func TestOwnersShareAnInstance(t *testing.T) {
	s := newStore(t)
	var dirs []string
	for i := range 8 {
		dir := secretsDir(t)
		dirs = append(dirs, dir)
		if err := s.own(&rootRecord{ID: strconv.Itoa(i), Owned: []string{dir}, IDs: IDs{First: idsFirst + uint32(i)*IDsPerTask}}); err != nil {
			t.Fatal(err)
		}
	}
	for i, dir := range dirs {
		put(t, dir+"/token")
		wantOwner(t, dir+"/token", idsFirst+uint32(i)*IDsPerTask)
	}
	if instances, _ := inotifies(t); instances != 1 {
		t.Errorf("got %d inotify instances for %d tasks, want 1", instances, len(dirs))
	}

	text, err := os.ReadFile("/proc/sys/fs/inotify/max_queued_events")
	if err != nil {
		t.Fatal(err)
	}
	queue, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	change := func(dir string) {
		put(t, dir+"/a")
		put(t, dir+"/b")
		for i := range queue + 1000 { // one buffer may be read
			if err := os.Chmod(dir+"/"+[]string{"a", "b"}[i%2], 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	s.watches.mu.Lock()
	change(dirs[0])
	if n, err := unix.IoctlGetInt(s.watches.fd, unix.TIOCINQ); err != nil || n > 1<<10 {
		t.Errorf("a task that changes things without end: got %d bytes of events, %v", n, err)
	}
	greedy := t.TempDir()
	if _, err := unix.InotifyAddWatch(s.watches.fd, greedy, unix.IN_ATTRIB); err != nil {
		t.Fatal(err)
	}
	change(greedy)
	put(t, dirs[1]+"/lost")
	s.watches.mu.Unlock()
	wantOwner(t, dirs[1]+"/lost", idsFirst+IDsPerTask)
}

// secretsDir is on a tmpfs, as Nomad's are.
func secretsDir(tb testing.TB) string {
	tb.Helper()
	dir := tb.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func put(tb testing.TB, path string) {
	tb.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte("x"), 0o600)); err != nil {
		tb.Fatal(err)
	}
}

// wantOwner waits until a file is a user's.
func wantOwner(tb testing.TB, path string, want uint32) {
	tb.Helper()
	for limit := time.Now().Add(5 * time.Second); ; time.Sleep(time.Millisecond) {
		st := statOf(tb, path)
		if st.Uid == want && st.Gid == want {
			return
		}
		if time.Now().After(limit) {
			tb.Fatalf("%s: got owner %d:%d, want %d", path, st.Uid, st.Gid, want)
		}
	}
}

// inotifies are this process's inotify instances and what they watch.
func inotifies(tb testing.TB) (instances, watches int) {
	tb.Helper()
	files, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		tb.Fatal(err)
	}
	for _, f := range files {
		if to, err := os.Readlink("/proc/self/fd/" + f.Name()); err != nil || to != "anon_inode:inotify" {
			continue
		}
		info, err := os.ReadFile("/proc/self/fdinfo/" + f.Name())
		if err != nil {
			tb.Fatal(err)
		}
		instances, watches = instances+1, watches+strings.Count(string(info), "inotify wd:")
	}
	return instances, watches
}
