package hostd

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/tools/testneeds"
)

// A task whose allocation Nomad has removed is killed and billed to its end. One
// whose allocation is there runs on, as where all of them are out of sight.
func TestGivenUpTasks(t *testing.T) {
	r := newRig(t)
	r.looks = 20 * time.Millisecond
	r.start()
	begin := func(n int, allocs string) (*hostapi.StartRequest, string) {
		req := request(n)
		dir := filepath.Join(filepath.Dir(r.cfg.DataDir), allocs, req.AllocID)
		req.AllocDir = filepath.Join(dir, "alloc")
		if err := os.MkdirAll(req.AllocDir, 0o700); err != nil {
			t.Fatal(err)
		}
		r.run(req)
		return req, dir
	}
	wanted, _ := begin(1, "allocs")
	moved, movedDir := begin(3, "others")
	exited, exitedDir := begin(4, "allocs")
	givenUp, dir := begin(5, "allocs")
	r.proc(exited.ID).end(0, 0)
	others := filepath.Dir(movedDir)
	if err := errors.Join(os.Rename(others, others+".moved"), os.RemoveAll(exitedDir), os.RemoveAll(dir)); err != nil {
		t.Fatal(err)
	}
	gone := func(req *hostapi.StartRequest) func() bool {
		return func() bool { _, err := r.client.Task(t.Context(), req.ID); return isCode(err, hostapi.ErrNotFound) }
	}
	p := r.proc(givenUp.ID)
	r.await("the end of a task that was given up", gone(givenUp))
	r.await("an exited one to be forgotten", gone(exited))
	r.wantExact(r.bill(givenUp), p)
	if !strings.Contains(r.logs.String(), "Nomad has removed the allocation's directory") {
		t.Error("the log doesn't say why")
	}
	time.Sleep(2 * allocLooks * r.looks)
	for _, req := range []*hostapi.StartRequest{wanted, moved} {
		if st, err := r.client.Task(t.Context(), req.ID); err != nil || st.State != hostapi.StateRunning {
			t.Errorf("%s: got %+v, %v, want it to run on", req.ID, st, err)
		}
	}
}

// A task runs on if its allocation's directory comes back within ten minutes, however often.
func TestAllocationThatComesBack(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "alloc1")
	synctest.Test(t, func(t *testing.T) {
		d := &daemon{ctx: t.Context(), around: system(), log: slog.New(slog.DiscardHandler), tasks: map[string]*task{}}
		tk := d.newTask(record{Request: hostapi.StartRequest{ID: "a", AllocDir: filepath.Join(dir, "alloc")}})
		d.add(tk)
		go d.watchAllocs()
		time.Sleep(allocEvery / 2) // the test acts between two checks
		for range 2 {
			time.Sleep(10 * time.Minute)
			if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			time.Sleep(allocEvery)
			if err := os.Remove(dir); err != nil {
				t.Fatal(err)
			}
		}
		if tk.signalled.Load() {
			t.Error("the task was killed although its allocation came back")
		}
		time.Sleep(11 * time.Minute)
		if !tk.signalled.Load() {
			t.Error("the task runs on after 11 minutes without its allocation")
		}
	})
}

// A network namespace that Nomad leaves is removed once its allocation is, and not before.
func TestRealLeftNetwork(t *testing.T) {
	testneeds.Root(t)
	r := newRig(t)
	r.looks = 20 * time.Millisecond
	r.start()
	path := fmt.Sprintf("%sjoule-test-%d", netnsDir, os.Getpid())
	if err := errors.Join(os.MkdirAll(netnsDir, 0o755), os.WriteFile(path, nil, 0o444)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = unix.Unmount(path, unix.MNT_DETACH)
		_ = os.Remove(path)
	})
	network, _ := nettest.Namespace(t)
	if err := unix.Mount(network, path, "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	req := request(1)
	allocation := filepath.Join(filepath.Dir(r.cfg.DataDir), "allocs", req.AllocID)
	req.AllocDir, req.NetworkPath = filepath.Join(allocation, "alloc"), "/var"+path
	if err := os.MkdirAll(req.AllocDir, 0o700); err != nil {
		t.Fatal(err)
	}
	_, p := r.run(req)
	p.end(0, 0)
	if _, err := r.client.Wait(t.Context(), req.ID); err != nil {
		t.Fatal(err)
	}
	if err := r.client.Destroy(t.Context(), req.ID, false); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * r.looks)
	if _, err := os.Lstat(path); err != nil {
		t.Errorf("with the allocation there: %v", err)
	}
	if err := os.RemoveAll(allocation); err != nil {
		t.Fatal(err)
	}
	r.await("its end", func() bool { _, err := os.Lstat(path); return errors.Is(err, os.ErrNotExist) })
}
