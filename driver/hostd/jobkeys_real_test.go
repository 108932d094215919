package hostd

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
)

// Each of the keys that a job may bring from Docker or Podman does what it does there.
func TestRealJobKeys(t *testing.T) {
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	n := 0
	run := func(change func(*hostapi.StartRequest), args ...string) string {
		t.Helper()
		n++
		req := r.imageTask(n, ref, args...)
		change(req)
		st, out := r.run(req)
		if st.Exit.Code != 0 || st.Exit.Error != "" {
			t.Errorf("%q: got %+v", args, st.Exit)
		}
		return out
	}
	tmpfs := run(func(q *hostapi.StartRequest) {
		q.ShmBytes = 80 << 20
		q.Tmpfs = []hostapi.Tmpfs{{TaskPath: "/cache", Bytes: 3 << 20, Mode: 0o750}, {TaskPath: "/scratch"}}
	}, "look", "/dev/shm", "/cache", "/scratch")
	want(t, tmpfs, "/dev/shm: 777 of 0:0, 81920 KiB <nil>", "/cache: 750 of 0:0, 3072 KiB <nil>")
	if !strings.Contains(tmpfs, "/scratch: 777 ") {
		t.Errorf("got %s", tmpfs)
	}
	want(t, run(func(*hostapi.StartRequest) {}, "look", "/dev/shm"), "/dev/shm: 777 of 0:0, 65536 KiB <nil>")
	want(t, run(func(q *hostapi.StartRequest) { q.User, q.Groups = "ada", []string{"root", "77"} }, "show"), "uid 1000 1000 groups [0 77 2000]")
	want(t, run(func(q *hostapi.StartRequest) { q.OOMScoreAdj = 300 }, "look", "/proc/self/oom_score_adj"), "/proc/self/oom_score_adj: 300 <nil>")
	want(t, run(func(q *hostapi.StartRequest) { q.Hostname = "db" }, "look", "/proc/sys/kernel/hostname"), "/proc/sys/kernel/hostname: db <nil>")
	want(t, run(func(q *hostapi.StartRequest) {
		q.NetworkNone = true
		q.Sysctls = map[string]string{"net.ipv4.tcp_keepalive_time": "1234", "kernel.shmmni": "77"}
	}, "look", "/proc/sys/net/ipv4/tcp_keepalive_time", "/proc/sys/kernel/shmmni"),
		"/proc/sys/net/ipv4/tcp_keepalive_time: 1234 <nil>", "/proc/sys/kernel/shmmni: 77 <nil>")

	labelled := r.imageTask(50, ref, "until", "/local/go")
	labelled.Labels = map[string]string{"app": "web", "run.oci.hooks.stdout": "/x"}
	labelled.Login = &hostapi.Login{Username: "ada", Password: "hunter2"}
	st, err := r.client.Start(t.Context(), labelled)
	if err != nil {
		t.Fatal(err)
	}
	var spec struct{ Annotations map[string]string }
	b, err := os.ReadFile(filepath.Join(st.Bundle, "config.json"))
	if err == nil {
		err = json.Unmarshal(b, &spec)
	}
	if err != nil || len(spec.Annotations) != 2 || spec.Annotations["joule.label.app"] != "web" {
		t.Errorf("labels: got %v, %v", spec.Annotations, err)
	}
	// A login is nowhere on the disk.
	if err := filepath.WalkDir(r.cfg.DataDir, func(path string, d os.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil
		}
		if b, err := os.ReadFile(path); err == nil && strings.Contains(string(b), "hunter2") {
			t.Errorf("%s has the job's password", path)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(labelled.LocalDir+"/go", nil, 0o644); err != nil {
		t.Fatal(err)
	}
}

// net.core.somaxconn works in a group's network on every kernel. Without one, Linux 6.1 lacks it, and the customer is told.
func TestRealSomaxconn(t *testing.T) {
	const file = "/proc/sys/net/core/somaxconn"
	nettest.NeedFirewall(t)
	r := newImageRig(t, "isolation {\n  allow_networks = [\"*\"]\n}\n")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	group, _ := nettest.Namespace(t)
	bridged := r.imageTask(1, ref, "look", file)
	bridged.NetworkPath = strings.Replace(group, "self", strconv.Itoa(os.Getpid()), 1) // hostd is another process
	bridged.Sysctls = map[string]string{"net.core.somaxconn": "1234"}
	_, out := r.run(bridged)
	want(t, out, file+": 1234 <nil>")

	alone := r.imageTask(2, ref, "look", file)
	alone.NetworkNone, alone.Sysctls = true, bridged.Sysctls
	st, out := r.run(alone)
	if err := exec.Command("unshare", "--user", "--net", "cat", file).Run(); err == nil {
		want(t, out, file+": 1234 <nil>")
	} else if !strings.Contains(st.Exit.Error, `mode = "bridge"`) {
		t.Errorf("got %+v, want a refusal that names the bridge", st.Exit)
	}
}

// What lies in /dev/shm is memory in use, and shows as such.
func TestRealSharedMemoryIsUsed(t *testing.T) {
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	req := r.imageTask(1, ref, "fill", "/dev/shm/x", "40")
	if _, err := r.client.Start(t.Context(), req); err != nil {
		t.Fatal(err)
	}
	r.await("40 MiB in /dev/shm", func() bool {
		b, _ := os.ReadFile(req.LocalDir + "/out")
		return strings.Contains(string(b), "filled <nil>")
	})
	var used uint64
	for range 20 {
		if st, err := r.client.Stats(t.Context(), req.ID); err == nil && st.MemoryUsed != nil {
			used = *st.MemoryUsed
		}
		if used >= 40<<20 {
			break
		}
		time.Sleep(100 * time.Millisecond) // the kernel's counters are a little late
	}
	if used < 40<<20 || used > 60<<20 {
		t.Errorf("got %d MiB in use, want 40 and the program's own", used>>20)
	}
}

func TestSysctlsOfOthersAreRefused(t *testing.T) {
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	for i, tt := range []struct{ name, want string }{
		{"vm.swappiness", "isn't a task's own"}, {"net.ipv4.ip_forward", "isn't a task's own"}, {"net.ipv4.tcp_/../x", "must be a name"},
		{"net.core.somaxconn", `mode = "bridge"`},
	} {
		req := r.imageTask(i, ref, "show")
		req.Sysctls = map[string]string{tt.name: "1"}
		if st, err := r.client.Start(t.Context(), req); !isCode(err, hostapi.ErrInvalid) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %+v, %v, want a refusal with %q", tt.name, st, err, tt.want)
		}
	}
}

// An image that was pulled before runs while its registry is away, unless the job wants
// the registry's word. A login is for the image's own registry.
func TestRealForcePullAndLogin(t *testing.T) {
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	other := r.imageTask(1, ref, "show")
	other.Login = &hostapi.Login{Username: "ada", Password: "x", Server: "ghcr.io"}
	if st, err := r.client.Start(t.Context(), other); !isCode(err, hostapi.ErrInvalid) || !strings.Contains(err.Error(), `auth.server_address: the image comes from another registry (got "ghcr.io"`) {
		t.Errorf("another registry's login: got %+v, %v", st, err)
	}
	if st, _ := r.run(r.imageTask(2, ref, "show")); st.Exit.Code != 0 {
		t.Fatalf("got %+v", st.Exit)
	}
	r.server.Close()
	if st, _ := r.run(r.imageTask(3, ref, "show")); st.Exit.Code != 0 || st.Exit.Error != "" {
		t.Errorf("from the cache: got %+v", st.Exit)
	}
	forced := r.imageTask(4, ref, "show")
	forced.ForcePull = true
	if st, err := r.client.Start(t.Context(), forced); err != nil || st.Exit == nil || !strings.Contains(st.Exit.Error, "force_pull wants its registry asked") {
		t.Errorf("force_pull: got %+v, %v", st, err)
	}
}

// Before Linux 5.19, tasks have no user namespace.
func TestRealLowPortsAreOpenOnEveryKernel(t *testing.T) {
	const file = "/proc/sys/net/ipv4/ip_unprivileged_port_start"
	nettest.NeedFirewall(t)
	for _, ids := range []string{"required", "off"} {
		r := newImageRig(t, "isolation {\n  allow_networks = [\"*\"]\n  user_namespace = \""+ids+"\"\n}\n")
		ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
		for n, lowest := range []string{"0", "443"} {
			group, _ := nettest.Namespace(t)
			task := r.imageTask(n+1, ref, "look", file)
			task.NetworkPath = strings.Replace(group, "self", strconv.Itoa(os.Getpid()), 1)
			if lowest != "0" {
				task.Sysctls = map[string]string{"net.ipv4.ip_unprivileged_port_start": lowest}
			}
			_, out := r.run(task)
			want(t, out, file+": "+lowest+" <nil>")
		}
	}
}
