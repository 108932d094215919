package hostd

import (
	"os"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/testkit"
)

// logOf is what the collector of a task's log FIFO has read.
func logOf(t *testing.T, fifo string) string {
	t.Helper()
	fd := testkit.Must(unix.Open(fifo+".log", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0))
	defer func() { _ = unix.Close(fd) }()
	log := make([]byte, 64<<10)
	n, _ := unix.Read(fd, log) // EAGAIN if it is empty
	return string(log[:max(n, 0)])
}

// Programs such as nginx and php-fpm open /dev/stdout by name, whoever they run as.
func (r *imageRig) logsByName(n int, ref, runtime string) {
	r.t.Helper()
	for i, tt := range []struct {
		user string
		logs bool
	}{{"root", true}, {"ada", true}, {"4242:4243", true}, {"1000620000:70000", true}, {"root", false}, {"ada", false}} {
		req := r.imageTask(n+i, ref, "log")
		req.User, req.Runtime = tt.user, runtime
		stdout, stderr := req.StdoutPath, req.StderrPath
		if !tt.logs {
			req.StdoutPath, req.StderrPath = "", ""
		}
		_, out := r.run(req)
		want(r.t, out, "log /dev/stdout: <nil>", "log /dev/stderr: <nil>")
		if got := logOf(r.t, stdout) + logOf(r.t, stderr); tt.logs && got != "to /dev/stdout\nto /dev/stderr\n" {
			r.t.Errorf("%s %+v: got logs %q", runtime, tt, got)
		}
	}
}

func TestRealLogsByName(t *testing.T) {
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	r.logsByName(1, ref, "")

	// Another task of the same allocation sees the FIFO, and can't write to it.
	first := r.imageTask(11, ref, "until", "/local/go")
	if _, err := r.client.Start(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	second := r.imageTask(12, ref, "open", "/other/stdout.fifo")
	second.Mounts = []hostapi.Mount{{HostPath: strings.TrimSuffix(first.StdoutPath, "/stdout.fifo"), TaskPath: "/other"}}
	if _, out := r.run(second); !strings.Contains(out, "open /other/stdout.fifo: open /other/stdout.fifo: permission denied") && !strings.Contains(out, "value too large") {
		t.Errorf("another's log: got %q, want to be refused", out)
	}
	if err := os.WriteFile(first.LocalDir+"/go", nil, 0o644); err != nil {
		t.Fatal(err)
	}
}
