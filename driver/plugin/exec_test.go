package plugin

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/agenttest"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/tools/testneeds"
)

// fakeRuntime is an OCI runtime as far as exec goes: it checks its arguments and
// runs the command on this machine.
const fakeRuntime = `#!/bin/sh
[ "$1" = --root ] && [ "$2" = /run/joule-fake ] && [ "$3" = exec ] && [ "$4" = --pid-file ] || { echo "fake runtime: $*" >&2; exit 99; }
echo $$ > "$5"
shift 5
[ "$1" = --tty ] && shift && stty sane
case "$1" in c-*) shift ;; *) echo "no container $1" >&2; exit 98 ;; esac
exec "$@"
`

func execRig(t *testing.T) (*rig, *nomadpb.TaskConfig) {
	r := newRig(t)
	r.fake.runtime = filepath.Join(t.TempDir(), "runtime")
	if err := os.WriteFile(r.fake.runtime, []byte(fakeRuntime), 0o700); err != nil {
		t.Fatal(err)
	}
	cfg, _ := r.start(t, "/bin/sleep", "60")
	return r, cfg
}

// What Nomad expects of every driver that can exec, with every runtime.
func TestExecConformance(t *testing.T) {
	for _, runtime := range []string{"runc", "crun", "runsc"} {
		t.Run(runtime, func(t *testing.T) {
			r := newRig(t)
			testExec(t, r, runContainer(t, r, runtime))
		})
	}
}

func testExec(t *testing.T, r *rig, id string) {
	for _, c := range agenttest.ExecCases {
		t.Run(c.Name, func(t *testing.T) {
			code, stdout, stderr := r.Shell(t, id, c.Command, c.TTY, c.Stdin)
			c.Check(t, code, stdout, stderr)
		})
	}
	t.Run("in the container", func(t *testing.T) {
		code, out, stderr := r.Shell(t, id, "echo $GREETING; pwd; ls -d /marker; exit 3", false, "")
		if code != 3 || out != "hello\n/tmp\n/marker\n" {
			t.Errorf("got %d %q %q", code, out, stderr)
		}
	})
	t.Run("a terminal has a type", func(t *testing.T) {
		if _, out, _ := r.Shell(t, id, "echo $TERM $GREETING", true, ""); !strings.Contains(out, "xterm hello") {
			t.Errorf("got %q", out)
		}
	})
	t.Run("output opened by name", func(t *testing.T) {
		code, out, stderr := r.Shell(t, id, "echo out >/dev/stdout && echo err >/dev/stderr", false, "")
		if code != 0 || out != "out\n" || stderr != "err\n" {
			t.Errorf("got %d %q %q", code, out, stderr)
		}
	})
	t.Run("killed with its context", func(t *testing.T) {
		_, err := r.ExecTask(id, []string{"/bin/sh", "-c", "exec sleep 4242"}, time.Second)
		if err == nil || !strings.Contains(err.Error(), "context deadline exceeded") {
			t.Errorf("got %v, want a timeout", err)
		}
		eventually(t, "the command is gone from the container", func() bool {
			_, out, _ := r.Shell(t, id, `cat /proc/[0-9]*/cmdline | tr '\0' ' '`, false, "")
			return strings.Contains(out, "sleep 120") && !strings.Contains(out, "sleep 4242")
		})
	})
	t.Run("unknown command", func(t *testing.T) {
		for _, name := range []string{"/nonexistent", "nonexistent"} {
			res, err := r.ExecTask(id, []string{name}, 10*time.Second)
			if err != nil || res.Result.ExitCode != 127 || !strings.Contains(string(res.Stderr), name) {
				t.Errorf("got %+v, %v, want the runtime's own words", res, err)
			}
		}
	})
}

// runc writes the pid file after the command has begun, which on a busy host can be a while later.
func TestExecIsKilledBeforeItsPidIsWritten(t *testing.T) {
	r, cfg := execRig(t)
	const lateRuntime = `#!/bin/sh
file=$5
shift 6
"$@" &
sleep 0.5
echo $! >"$file.new" && mv "$file.new" "$file"
wait
`
	if err := os.WriteFile(r.fake.runtime, []byte(lateRuntime), 0o700); err != nil {
		t.Fatal(err)
	}
	_, err := r.ExecTask(cfg.Id, []string{"/bin/sleep", "44.44"}, 200*time.Millisecond)
	if err == nil || !strings.Contains(err.Error(), "context deadline exceeded") {
		t.Errorf("got %v, want a timeout", err)
	}
	if anyCommandLine(t, "/bin/sleep\x0044.44\x00") {
		t.Error("the command runs on")
	}
}

func TestExecTask(t *testing.T) {
	r, cfg := execRig(t)
	res, err := r.ExecTask(cfg.Id, []string{"/bin/sh", "-c", "echo out; echo err >&2; cat; exit 4"}, 10*time.Second)
	if err != nil || string(res.Stdout) != "out\n" || string(res.Stderr) != "err\n" || res.Result.ExitCode != 4 {
		t.Errorf("got %+v, %v", res, err)
	}
	res, err = r.ExecTask(cfg.Id, []string{"/bin/sh", "-c", "kill -9 $$"}, 10*time.Second)
	if err != nil || res.Result.ExitCode != 137 {
		t.Errorf("got %+v, %v, want exit code 137", res, err)
	}
	// The end of a long output is kept.
	res, err = r.ExecTask(cfg.Id, []string{"/bin/sh", "-c", "yes abc | head -c 300000; echo; echo last"}, 10*time.Second)
	if err != nil || len(res.Stdout) != execOutputMost || !strings.HasSuffix(string(res.Stdout), "last\n") {
		t.Errorf("got %d bytes, %v, want the last %d", len(res.Stdout), err, execOutputMost)
	}
	began := time.Now()
	_, err = r.ExecTask(cfg.Id, []string{"/bin/sleep", "4343"}, 200*time.Millisecond)
	if err == nil || !strings.Contains(err.Error(), "context deadline exceeded") || time.Since(began) > 5*time.Second {
		t.Errorf("got %v after %v, want a timeout after 200 ms", err, time.Since(began))
	}
	if anyCommandLine(t, "/bin/sleep\x004343\x00") {
		t.Error("the command runs on")
	}
	// A child that keeps the output open does not keep the result back.
	alive := filepath.Join(t.TempDir(), "alive") // the child removes it after a minute, and ends without it
	child := `: >"$0"; { for i in $(seq 600); do [ -e "$0" ] || exit; sleep 0.1; done; rm "$0"; } & echo done`
	res, err = r.ExecTask(cfg.Id, []string{"/bin/sh", "-c", child, alive}, time.Hour)
	if err != nil || string(res.Stdout) != "done\n" || execLinger > time.Second {
		t.Errorf("got %+v, %v, with a wait of %v for each output", res, err, execLinger)
	}
	if err := os.Remove(alive); err != nil {
		t.Errorf("the result came after the child's end: %v", err)
	}
	if _, err := r.ExecTask(cfg.Id, nil, time.Second); err == nil || !strings.Contains(err.Error(), "no command") {
		t.Errorf("got %v, want a refusal", err)
	}
	if err := r.StopTask(cfg.Id, time.Second, "SIGKILL"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.ExecTask(cfg.Id, []string{"true"}, time.Second); err == nil || !strings.Contains(err.Error(), "it is not running (exited)") {
		t.Errorf("got %v, want a refusal", err)
	}
	if _, err := r.d.ExecTask("a/b/c", []string{"true"}, time.Second); err != nomadplugin.ErrTaskNotFound {
		t.Errorf("got %v, want %v", err, nomadplugin.ErrTaskNotFound)
	}
	left, err := filepath.Glob(filepath.Join(os.TempDir(), "joule-exec-*"))
	if err != nil || len(left) != 0 {
		t.Errorf("got %v, %v left behind, want none", left, err)
	}
}

// chanStream is a stream whose user types what is sent to in.
type chanStream struct {
	ctx context.Context
	in  chan *nomadpb.ExecTaskStreamingRequest
	mu  sync.Mutex
	out strings.Builder
	end *nomadpb.ExitResult
}

func (s *chanStream) Recv() (*nomadpb.ExecTaskStreamingRequest, error) {
	select {
	case m, ok := <-s.in:
		if !ok {
			return nil, io.EOF
		}
		return m, nil
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

func (s *chanStream) Send(m *nomadpb.ExecTaskStreamingResponse) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Stdout != nil {
		s.out.Write(m.Stdout.Data)
	}
	if m.Exited {
		s.end = m.Result
	}
	return nil
}

func (s *chanStream) text() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.String()
}

func TestExecTerminal(t *testing.T) {
	r, cfg := execRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	s := &chanStream{ctx: ctx, in: make(chan *nomadpb.ExecTaskStreamingRequest)}
	done := make(chan error, 1)
	go func() {
		done <- r.d.ExecTaskStreaming(ctx, cfg.Id, []string{"/bin/sh", "-c", "stty size; while read x; do echo got $x; stty size; done; echo bye"}, true, s)
	}()
	size := func(rows, cols int32) {
		s.in <- &nomadpb.ExecTaskStreamingRequest{TtySize: &nomadpb.ExecTaskStreamingRequest_TerminalSize{Height: rows, Width: cols}}
	}
	typed := func(text string, end bool) {
		s.in <- &nomadpb.ExecTaskStreamingRequest{Stdin: &nomadpb.ExecTaskStreamingIOOperation{Data: []byte(text), Close: end}}
	}
	shown := func(text string) {
		t.Helper()
		eventually(t, strconv.Quote(text)+" is shown", func() bool { return strings.Contains(s.text(), text) })
	}
	shown("0 0\r\n")
	size(40, 120)
	typed("a\n", false)
	shown("got a\r\n")
	shown("40 120\r\n")
	s.in <- &nomadpb.ExecTaskStreamingRequest{} // Nomad's heartbeat
	size(-1, 1<<20)                             // nonsense is cut to what a terminal can have
	typed("b\n", false)
	shown("got b\r\n")
	shown("0 65535\r\n")
	typed("", true) // a terminal's input ends with Ctrl-D
	if err := within(t, 5*time.Second, done, "end"); err != nil {
		t.Fatal(err)
	}
	if !strings.HasSuffix(s.text(), "bye\r\n") || s.end.ExitCode != 0 {
		t.Errorf("got %q and %+v, want bye and 0", s.text(), s.end)
	}
}

// ownGoroutines counts those of the driver and of its commands. gRPC and HTTP start theirs when
// they like.
func ownGoroutines() (n int) {
	buf := make([]byte, 4<<20)
	for stack := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if strings.Contains(stack, "joule/driver/") || strings.Contains(stack, "os/exec.") {
			n++
		}
	}
	return n
}

func TestExecEndsWithItsContext(t *testing.T) {
	r, cfg := execRig(t)
	before := ownGoroutines()
	for _, tty := range []bool{false, true} {
		ctx, cancel := context.WithCancel(t.Context())
		s := &chanStream{ctx: ctx, in: make(chan *nomadpb.ExecTaskStreamingRequest)}
		done := make(chan error, 1)
		go func() {
			done <- r.d.ExecTaskStreaming(ctx, cfg.Id, []string{"/bin/sh", "-c", "echo ready; exec sleep 4444"}, tty, s)
		}()
		eventually(t, "ready", func() bool { return strings.Contains(s.text(), "ready") })
		cancel() // the user's connection is gone
		if err := within(t, 5*time.Second, done, "end"); !errors.Is(err, context.Canceled) {
			t.Errorf("tty %t: got %v, want %v", tty, err, context.Canceled)
		}
		if anyCommandLine(t, "sleep\x004444\x00") {
			t.Errorf("tty %t: the command runs on", tty)
		}
	}
	eventually(t, "no goroutine is left", func() bool { return ownGoroutines() <= before })
}

func anyCommandLine(t *testing.T, want string) bool {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if b, err := os.ReadFile(f); err == nil && string(b) == want {
			return true
		}
	}
	return false
}

// runContainer runs sleep in a real container and tells the fake of it.
func runContainer(t *testing.T, r *rig, runtime string) (taskID string) {
	t.Helper()
	testneeds.Root(t)
	path, err := exec.LookPath(runtime)
	if err != nil {
		if path, err = filepath.Abs("../../build/bin/" + runtime); err != nil || executable(path) != nil {
			t.Skipf("needs %s, on PATH or in build/bin", runtime)
		}
	}
	dir, err := os.MkdirTemp("", "jr")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	name := "joule-plugin-test-" + strconv.Itoa(os.Getpid())
	root, bundle := filepath.Join(dir, "root"), filepath.Join(dir, "bundle")
	if err := os.MkdirAll(filepath.Join(bundle, "rootfs"), 0o755); err != nil {
		t.Fatal(err)
	}
	marker := filepath.Join(dir, "marker")
	if err := os.Mkdir(marker, 0o755); err != nil {
		t.Fatal(err)
	}
	mount := func(dest, kind, source, options string) string {
		return `{"destination":"` + dest + `","type":"` + kind + `","source":"` + source + `","options":[` + options + `]}`
	}
	mounts := []string{
		mount("/proc", "proc", "proc", ""), mount("/dev", "tmpfs", "tmpfs", ""), mount("/tmp", "tmpfs", "tmpfs", ""),
		mount("/dev/pts", "devpts", "devpts", `"newinstance","ptmxmode=0666","mode=0620"`), mount("/marker", "bind", marker, `"bind","ro"`),
	}
	for _, d := range []string{"/bin", "/lib", "/lib64", "/usr", "/etc"} {
		if _, err := os.Stat(d); err == nil {
			mounts = append(mounts, mount(d, "bind", d, `"rbind","ro"`))
		}
	}
	config := `{"ociVersion":"1.0.2","root":{"path":"rootfs"},"hostname":"x",
	"process":{"terminal":false,"user":{"uid":0,"gid":0},"args":["/bin/sleep","120"],"cwd":"/tmp","noNewPrivileges":true,
	"env":["PATH=/usr/bin:/bin","GREETING=hello"]},
	"mounts":[` + strings.Join(mounts, ",") + `],
	"linux":{"cgroupsPath":"/` + name + `","namespaces":[{"type":"pid"},{"type":"mount"},{"type":"ipc"},{"type":"uts"}]}}`
	if err := os.WriteFile(filepath.Join(bundle, "config.json"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	create := exec.Command(path, "--root", root, "run", "--detach", "--bundle", bundle, name)
	// Not a pipe: the container would keep it open.
	out, err := os.Create(filepath.Join(dir, "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	create.Stdin, create.Stdout, create.Stderr = strings.NewReader(""), out, out
	if err := create.Run(); err != nil {
		b, _ := os.ReadFile(out.Name())
		t.Skipf("needs a working %s: %v: %s", runtime, err, b)
	}
	t.Cleanup(func() {
		if b, err := exec.Command(path, "--root", root, "delete", "--force", name).CombinedOutput(); err != nil {
			t.Errorf("delete container: %v: %s", err, b)
		}
	})
	id := "alloc/sleep/inv"
	r.fake.set(func() {
		r.fake.tasks[id] = &fakeTask{done: make(chan struct{}), stop: make(chan string, 8), st: hostapi.TaskStatus{
			ID: id, LeaseID: 1, State: hostapi.StateRunning, Pid: 1, StartedAt: time.Now(),
			Runtime: path, RuntimeRoot: root, ContainerID: name, Bundle: bundle,
		}}
	})
	return id
}

func TestExecInFrozenTask(t *testing.T) {
	r, cfg := execRig(t)
	r.fake.set(func() { r.fake.tasks[cfg.Id].st.Standby = true })
	if _, err := r.ExecTask(cfg.Id, []string{"true"}, time.Minute); err == nil || !strings.Contains(err.Error(), "it is frozen") {
		t.Errorf("got %v, want a refusal", err)
	}
	if code, _, stderr := r.Shell(t, cfg.Id, "true", false, ""); code != cannotExecute || !strings.Contains(stderr, "it is frozen") {
		t.Errorf("alloc exec: got %d, %q", code, stderr)
	}
}

func TestExecSaysThatItsTaskFroze(t *testing.T) {
	r, cfg := execRig(t)
	started := filepath.Join(t.TempDir(), "started")
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			if _, err := os.Stat(started); err == nil {
				r.fake.set(func() { r.fake.tasks[cfg.Id].st.Standby = true })
				return
			}
		}
	}()
	if _, _, stderr := r.Shell(t, cfg.Id, ": >"+started+"; sleep 1.5", false, ""); stderr != frozenNotice {
		t.Errorf("got %q, want the notice once", stderr)
	}
}

func TestJoulesOwnCopiesAreNoSessions(t *testing.T) {
	for verb, want := range map[string]bool{"shell": true, "dial": true, "sftp": true, "stdin": true, "save": false, "fingerprint": false} {
		if got := isSession([]string{batchinit.Program, batchinit.Flag, verb}); got != want {
			t.Errorf("%s: got %v", verb, got)
		}
	}
	if !isSession([]string{"sh", "-c", "save"}) || !isSession([]string{batchinit.Program}) {
		t.Error("a user's command is no session")
	}
}
