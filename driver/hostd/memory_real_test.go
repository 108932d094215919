package hostd

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/loopback"
)

// The init keeps a run's results, and a map's worker has other inputs. Both outlive a command that runs
// out of memory, even if each of the command's processes is smaller than they are.
func TestRealInitSurvivesOOM(t *testing.T) {
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	r.useRealInit(t)
	n := 0
	start := func(t *testing.T, command, config string) *hostapi.StartRequest {
		t.Helper()
		n++
		req := r.imageTask(n, ref, command)
		req.Init, req.MemoryMiB, req.User = true, 32, "ada"
		req.Env = map[string]string{batchinit.ConfigVariable: config, "NOMAD_TASK_DIR": "/local", "NOMAD_MEMORY_LIMIT": "32"}
		if _, err := r.client.Start(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		return req
	}
	for _, command := range []string{"memorybomb", "swarm"} {
		t.Run("run/"+command, func(t *testing.T) {
			req := start(t, command, `{"await_release": true}`)
			var code []byte
			r.await("the command's end", func() bool {
				code, _ = os.ReadFile(filepath.Join(req.LocalDir, batchinit.EndedFile))
				st, err := r.client.Task(t.Context(), req.ID)
				return len(code) > 0 || err != nil || st.Exit != nil
			})
			if string(code) != "137" {
				t.Errorf("the init has recorded exit code %q, want 137", code)
			}
		})
		t.Run("worker/"+command, func(t *testing.T) {
			addr, err := loopback.Reserve()
			if err != nil {
				t.Fatal(err)
			}
			_, port, _ := net.SplitHostPort(addr)
			start(t, command, fmt.Sprintf(`{"worker_port": %s}`, port))
			r.await("the worker's port", func() bool {
				conn, err := net.Dial("tcp", addr)
				return err == nil && conn.Close() == nil
			})
			resp, err := http.Post("http://"+addr, "", nil)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = resp.Body.Close() }()
			if body, err := io.ReadAll(resp.Body); !strings.Contains(string(body), "more memory than") {
				t.Errorf("got %q, %v, want the input to fail for lack of memory", body, err)
			}
		})
	}
}

func (r *imageRig) useRealInit(t *testing.T) {
	shimPath := filepath.Join(r.dir, "joule-shim") // so far the test's binary, which can't run in an image
	program := staticProgram(t, "../joule-shim")
	if err := os.Remove(shimPath); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(program, shimPath); err != nil {
		t.Fatal(err)
	}
}

// Killing a shell frees almost no memory, and none of its files in /dev/shm.
func TestR3_RealInitOutlivesSharedMemory(t *testing.T) {
	r := newImageRig(t, "")
	busybox, err := os.ReadFile("/bin/busybox")
	if err != nil {
		t.Skip("needs busybox-static")
	}
	ref := r.push("shell:1", v1.Config{Entrypoint: []string{"/bin/sh", "-c"}}, map[string]string{"bin/sh": string(busybox)})
	r.useRealInit(t)
	for n, c := range []struct{ name, script, exit string }{
		{"one large file", "cat /dev/zero >/dev/shm/a", "1"},
		{"many empty files", "while :; do : >/dev/shm/$((i += 1)); done", "137"},
		{"a clean-up", "cd /dev/shm; rm -rf $(ls -A)", "0"},
		{"a save", "sleep 3600 | " + batchinit.ConfigVariable + "={} " + batchinit.Program + " " + batchinit.Flag + " " + batchinit.SaveVolumes + ` '{"Volumes": [{}]}' &
			until [ -e /local/.joule-saving ]; do sleep 0.1; done; grep -qx 1000 /proc/$!/oom_score_adj`, "0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			req := r.imageTask(n+1, ref, c.script)
			req.Init, req.MemoryMiB, req.User, req.ReadOnlyRoot = true, 64, "ada", true
			req.Env = map[string]string{batchinit.ConfigVariable: `{"await_release": true}`, "NOMAD_TASK_DIR": "/local", "NOMAD_MEMORY_LIMIT": "64"}
			testkit.NoError(t, os.Mkdir(req.LocalDir+batchinit.CheckpointDir, 0o777))
			st := testkit.Must(r.client.Start(t.Context(), req))
			var exit []byte
			r.await("the command's end", func() bool {
				exit, _ = os.ReadFile(filepath.Join(req.LocalDir, batchinit.EndedFile))
				st = testkit.Must(r.client.Task(t.Context(), req.ID))
				return len(exit) > 0 || st.Exit != nil
			})
			left, err := os.ReadDir(fmt.Sprintf("/proc/%d/root/dev/shm", st.Pid))
			if string(exit) != c.exit || len(left) > 0 || err != nil {
				t.Fatalf("got exit code %q and %d files (%v), want %s and none", exit, len(left), err, c.exit)
			}
			testkit.Must(os.Stat(req.LocalDir + "/.joule-ending")) // says whether the checkpoint is sound
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			spec := &shim.Spec{Runtime: st.Runtime, RuntimeRoot: st.RuntimeRoot, ContainerID: st.ContainerID, Bundle: st.Bundle}
			request := []string{batchinit.Program, batchinit.Flag, batchinit.ExitCode}
			testkit.NoError(t, container.Stream(ctx, spec, request, nil, io.Discard))
			err = container.Stream(ctx, spec, []string{"/bin/sh", "-c", "kill -9 $$"}, nil, io.Discard)
			if !strings.Contains(fmt.Sprint(err), "--memory") {
				t.Errorf("a killed request gives %v", err)
			}
		})
	}
}

// Nothing could free such files before a run's results are sent.
func TestRealFilesInDevCannotUseUpMemory(t *testing.T) {
	r := newImageRig(t, "")
	busybox, err := os.ReadFile("/bin/busybox")
	if err != nil {
		t.Skip("needs busybox-static")
	}
	ref := r.push("shell:1", v1.Config{Entrypoint: []string{"/bin/sh", "-c"}}, map[string]string{"bin/sh": string(busybox)})
	for n, script := range []string{"cat /dev/zero >/dev/nul", "while true >/dev/$((i += 1)); do :; done"} {
		req := r.imageTask(n+1, ref, "exec 2>/local/out; "+script)
		req.MemoryMiB, req.User = 32, "0"
		if st, out := r.run(req); !strings.Contains(out, "No space left") {
			t.Errorf("%s: got %q, %+v", script, out, st.Exit)
		}
	}
}
