package container

import (
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/settlement/loopback"
	"github.com/joulecloud/joule/tools/testneeds"
)

// self is a thread of this process that stands for a task. The first one may be in the
// network of an earlier test.
func self(t *testing.T) func() (int, error) {
	runtime.LockOSThread()
	t.Cleanup(runtime.UnlockOSThread)
	tid := unix.Gettid()
	return func() (int, error) { return tid, nil }
}

// serve answers every path with the status that it names, on the loopback.
func serve(t *testing.T, listen func() (net.Listener, error)) string {
	t.Helper()
	l, err := listen()
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/ok":
		case "/away":
			http.Redirect(w, r, "/ok", http.StatusFound)
		case "/slow":
			<-r.Context().Done()
		default:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})}
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(func() { _ = srv.Close() })
	return "http://" + l.Addr().String()
}

func listenLocal() (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") }

func TestReadyHTTP(t *testing.T) {
	testneeds.Root(t)
	base, self := serve(t, listenLocal), self(t)
	closed, err := loopback.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	for address, want := range map[string]string{
		base + "/ok": "",
		strings.Replace(base, "127.0.0.1", "localhost", 1) + "/ok": "",
		base + "/busy":             "it answered 503 Service Unavailable",
		base + "/away":             "it answered 302 Found",
		base + "/slow":             "no answer within 1s",
		"http://" + closed + "/ok": "connection refused",
	} {
		got := ""
		if err := probeHTTPAs(t.Context(), address, nil, self); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", address, got, want)
		}
	}
	gone := func() (int, error) { return 0, os.ErrProcessDone }
	if err := probeHTTPAs(t.Context(), base+"/ok", nil, gone); !errors.Is(err, os.ErrProcessDone) {
		t.Errorf("a task that is gone: got %v", err)
	}
}

// A task is asked in its own network, wherever hostd is.
func TestReadyHTTPInTheTasksNetwork(t *testing.T) {
	testneeds.Root(t)
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip("needs ip")
	}
	inside, tid := nettest.Namespace(t)
	var l net.Listener
	if err := oci.InNetwork(inside, func() (err error) {
		if err := exec.Command("ip", "link", "set", "lo", "up").Run(); err != nil {
			return err
		}
		l, err = listenLocal()
		return err
	}); err != nil {
		t.Fatal(err)
	}
	address := serve(t, func() (net.Listener, error) { return l, nil }) + "/ok"
	if err := probeHTTPAs(t.Context(), address, nil, func() (int, error) { return tid, nil }); err != nil {
		t.Errorf("inside: got %v", err)
	}
	if err := probeHTTPAs(t.Context(), address, nil, self(t)); err == nil {
		t.Error("it answered from outside, too: this shows nothing")
	}
}

func TestReadyFile(t *testing.T) {
	testneeds.Root(t)
	self := self(t)
	dir := t.TempDir() // in this test's own root, which stands for a task's
	ready := filepath.Join(dir, "run", "ready")
	if err := errors.Join(os.Mkdir(filepath.Join(dir, "run"), 0o755), os.Symlink("run", filepath.Join(dir, "link"))); err != nil {
		t.Fatal(err)
	}
	if err := probeFile(ready, self); err == nil || err.Error() != "no such file or directory" {
		t.Errorf("got %v", err)
	}
	if err := os.WriteFile(ready, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{ready, filepath.Join(dir, "link", "ready")} {
		if err := probeFile(path, self); err != nil {
			t.Errorf("%s: got %v", path, err)
		}
	}
}

func TestReadyLog(t *testing.T) {
	alloc := filepath.Join(t.TempDir(), "alloc")
	logs := filepath.Join(alloc, "logs")
	if err := os.MkdirAll(logs, 0o755); err != nil {
		t.Fatal(err)
	}
	write := func(name, text string) {
		t.Helper()
		f, err := os.OpenFile(filepath.Join(logs, name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		if err == nil {
			_, err = f.WriteString(text)
		}
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	req := &hostapi.StartRequest{Task: "web", AllocDir: alloc, Pool: &hostapi.Pool{ReadyLog: "^listening on [0-9]+$"}}
	write("web.stdout.0", "listening on 80\n") // an earlier run's
	probe := newLogProbe(req, MarkLogs(req))
	write("web.2.stdout.0", "listening on 80\n") // another task's
	write("other.stdout.0", "listening on 80\n")
	steps := []struct {
		name, text string
		ready      bool
	}{
		{"web.stdout.0", "starting\nlistening o", false},
		{"web.stderr.0", "n 80\n", false}, // of another stream
		{"web.stdout.0", "n 80 of what is free\n", false},
		{"web.stderr.0", strings.Repeat("x", 5<<20) + "\n", false},
		{"web.stdout.9", "listen", false},
		{"web.stdout.10", "ing on 8080\r\n", true}, // the log was turned over within the line
	}
	for _, s := range steps {
		write(s.name, s.text)
		for range 2 { // of a flood, a part at a time is read
			err := probe.probe(t.Context())
			if s.ready && err == nil {
				return
			}
			if err == nil || err.Error() != "its log has no such line" {
				t.Fatalf("after %.30q in %s: got %v", s.text, s.name, err)
			}
		}
	}
	t.Error("the line wasn't found")
}

func TestProbesThatCantBeAsked(t *testing.T) {
	fifo := "/n/stdout"
	for _, tc := range []struct {
		req  hostapi.StartRequest
		own  bool // kernel
		want string
	}{
		{hostapi.StartRequest{}, true, ""},
		{hostapi.StartRequest{StdoutPath: fifo, Pool: &hostapi.Pool{ReadyLog: "x"}}, true, ""},
		{hostapi.StartRequest{Pool: &hostapi.Pool{ReadyHTTP: "http://127.0.0.1"}}, true, "pool: tasks of runsc can't be asked from outside"},
		{hostapi.StartRequest{Pool: &hostapi.Pool{}, Service: &hostapi.Service{Port: 80}}, false, ""},
		{hostapi.StartRequest{Pool: &hostapi.Pool{}, Service: &hostapi.Service{Port: 80}}, true, "service: tasks of runsc can't be reached"},
		{hostapi.StartRequest{Pool: &hostapi.Pool{ReadyLog: "x"}}, false, "pool.ready_log: the task has no log"},
	} {
		err := checkProbe(&tc.req, oci.Found{Name: "runsc", OwnKernel: tc.own})
		if (err == nil) != (tc.want == "") || err != nil && !strings.HasPrefix(err.Error(), tc.want) {
			t.Errorf("%+v: got %v, want %q", tc.req.Pool, err, tc.want)
		}
	}
}
