package hostd

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/loopback"
)

// The init keeps a run's results, and a map's worker has other inputs. Both outlive a command that runs
// out of memory, even if each of the command's processes is smaller than they are.
func TestRealInitSurvivesOOM(t *testing.T) {
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	shimPath := filepath.Join(r.dir, "joule-shim") // so far the test's binary, which can't run in an image
	program := staticProgram(t, "../joule-shim")
	if err := os.Remove(shimPath); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(program, shimPath); err != nil {
		t.Fatal(err)
	}
	n := 0
	start := func(t *testing.T, command, config string, args ...string) *hostapi.StartRequest {
		t.Helper()
		n++
		req := r.imageTask(n, ref, append([]string{command}, args...)...)
		req.Init, req.MemoryMiB, req.User = true, 32, "ada"
		req.Env = map[string]string{batchinit.ConfigVariable: config, "NOMAD_TASK_DIR": "/local", "NOMAD_MEMORY_LIMIT": "32"}
		if _, err := r.client.Start(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		return req
	}
	t.Run("run/shm", func(t *testing.T) {
		req := start(t, "gorge", `{"await_release": true}`, "/dev/shm/batch")
		var code []byte
		var pid int
		r.await("the command's end", func() bool {
			code, _ = os.ReadFile(filepath.Join(req.LocalDir, batchinit.EndedFile))
			st, err := r.client.Task(t.Context(), req.ID)
			if err != nil {
				t.Fatal(err)
			}
			pid = st.Pid
			return len(code) > 0 || st.Exit != nil
		})
		left, err := os.ReadDir(fmt.Sprintf("/proc/%d/root/dev/shm", pid))
		if string(code) != "3" || len(left) != 1 {
			t.Errorf("got exit code %q and the files %v (%v), want a failed write, and only the init's pipe", code, left, err)
		}
	})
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
