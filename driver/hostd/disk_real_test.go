package hostd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/hostapi"
)

// smallDisk gives a hostd that doesn't run yet a disk of its own, until the test's end.
func (r *rig) smallDisk(size string) {
	r.t.Helper()
	if err := unix.Mount("tmpfs", r.cfg.DataDir, "tmpfs", 0, "size="+size); err != nil {
		r.t.Skipf("needs permission to mount a tmpfs: %v", err)
	}
	r.t.Cleanup(func() {
		if err := unix.Unmount(r.cfg.DataDir, unix.MNT_DETACH); err != nil {
			r.t.Errorf("unmount: %v", err)
		}
	})
	pub, err := PublicKey(r.cfg.DataDir) // on the new disk
	if err != nil {
		r.t.Fatal(err)
	}
	r.srv.Enroll("h1", pub)
}

func TestR2_RealCacheOfATaskThatFilledItsDiskIsDiscarded(t *testing.T) {
	r := newImageRig(t, "")
	req := r.imageTask(1, r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil), "fill", "/cache/model", "30")
	req.DiskLimit, req.JobNamespace, req.Env = 20, "acme", map[string]string{batchinit.ConfigVariable: `{"volumes": "models:/cache:cache"}`}
	st, _ := r.run(req)
	r.noRoots()
	kept, err := os.ReadDir(filepath.Join(r.cfg.DataDir, "images", "kept"))
	if err != nil || len(kept) > 0 || !strings.Contains(st.Exit.Reason, "of the host's disk") {
		t.Errorf("got %v and %+v, and the host keeps %v", err, st.Exit, kept)
	}
}

// A task that holds more of the disk than it may is stopped and told why,
// wherever its files are: in its root, in what Nomad gives it, or removed but
// open. One that holds less runs on.
func TestRealDiskLimit(t *testing.T) {
	r := newImageRig(t, "isolation {\n  disk_max = \"1GiB\"\n}\n")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	greedy := []*hostapi.StartRequest{
		r.imageTask(1, ref, "fill", "/big", "30"),
		r.task(2, "head -c 30000000 /dev/zero > /local/big; exec sleep 600"),
		r.task(3, "exec 3>/alloc/big; rm /alloc/big; head -c 30000000 /dev/zero >&3; exec sleep 600"),
		r.imageTask(6, ref, "hide", "/big", "30"),
	}
	modest := r.imageTask(4, ref, "fill", "/big", "10")
	for _, req := range append(greedy, modest) {
		req.DiskLimit = 20
		if _, err := r.client.Start(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	for _, req := range greedy {
		st, err := r.client.Wait(t.Context(), req.ID)
		if err != nil || !strings.Contains(st.Exit.Reason, "of the host's disk, its limit is 20.0 MiB") {
			t.Errorf("%s: got %+v, %v", req.ID, st, err)
		}
		r.wantStamped(req)
	}
	if st, err := r.client.Task(t.Context(), modest.ID); err != nil || st.State != hostapi.StateRunning {
		t.Errorf("the task within its limit: got %+v, %v", st, err)
	}
	much := r.task(5, "exit 0")
	much.DiskLimit = 1025
	if _, err := r.client.Start(t.Context(), much); err == nil || !strings.Contains(err.Error(), "disk_limit: must be at most this host's 1024 MiB (got 1025)") {
		t.Errorf("more than the host's: got %v", err)
	}
}

// A task that fills hostd's own disk and ends of that leaves room for others: what
// it held is removed before its end can be recorded.
func TestRealTaskThatFillsTheDisk(t *testing.T) {
	r := newImageRig(t, "")
	r.kill()
	r.smallDisk("60m")
	t.Cleanup(r.kill) // before the disk goes
	r.launch()
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	req := r.imageTask(1, ref, "gorge", "/big")
	req.MemoryMiB = 256 // a tmpfs is memory
	if _, err := r.client.Start(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	st, err := r.client.Wait(t.Context(), req.ID)
	if err != nil || st.Exit.Code != 3 || st.Exit.Error != "" {
		t.Errorf("Wait: got %+v, %v, want code 3", st, err)
	}
	r.await("its final record", func() bool { l, _ := r.srv.Lease(req.ID); return l.Last().Final })
	r.noRoots()
	next := r.task(2, "exit 0")
	if st, err := r.client.Start(t.Context(), next); err != nil || st.Pid == 0 {
		t.Errorf("the next task: got %+v, %v", st, err)
	}
}

// Images that nobody uses give way where the disk is full, whoever filled it.
func TestRealIdleImagesGiveWay(t *testing.T) {
	t.Parallel()
	r := newImageRig(t, "")
	r.kill()
	r.smallDisk("60m")
	t.Cleanup(r.kill) // before the disk goes
	r.launch()
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, map[string]string{"big": strings.Repeat("x", 20<<20)})
	if st, _ := r.run(r.imageTask(1, ref, "show")); st.Exit.Code != 0 || st.Exit.Error != "" {
		t.Fatalf("got %+v", st.Exit)
	}
	s, err := diskuse.Statfs(r.cfg.DataDir)
	if err == nil {
		err = os.WriteFile(filepath.Join(r.cfg.DataDir, "fill"), make([]byte, s.Free-1<<20), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	deadline := time.Now().Add(3 * container.InfoMaxAge)
	for {
		info, err := r.client.Host(t.Context())
		if s, statErr := diskuse.Statfs(r.cfg.DataDir); err == nil && statErr == nil && len(info.Problems) == 0 && s.Free > 15<<20 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %+v, %v, want room again", info, err)
		}
		time.Sleep(time.Second)
	}
}
