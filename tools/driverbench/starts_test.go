package driverbench

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/crane"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/plugin"
	"github.com/joulecloud/joule/driver/shim"
)

// firstName is the program whose starts are measured: it tells when it runs. So each way
// to start it is measured by the same clock, at the same instruction.
const firstName = "first"

// measureStarts measures starts, of a program of the host's and of an image's that is
// cached, in turns with what the runtime takes alone, and `podman run` with that image.
func (h *host) measureStarts(n int, note func(name string, v float64)) {
	h.t.Helper()
	program := buildFirst(h.t)
	ref := h.pushImage(program)
	h.program = program
	for _, kind := range []struct {
		name   string
		task   plugin.TaskConfig
		podman *podman
		away   bool
	}{
		{"", plugin.TaskConfig{Command: "/alloc/" + firstName}, nil, false},
		{"image_", plugin.TaskConfig{Image: ref, Command: "/bin/" + firstName}, h.newPodman(ref), false}, // cached from the first start on
		{"away_image_", plugin.TaskConfig{Image: ref, Command: "/bin/" + firstName}, nil, true},
	} {
		h.away.Store(kind.away)
		took := h.starts(n, kind.task, kind.podman)
		for _, q := range []struct {
			name string
			at   float64
		}{{"p50", 0.5}, {"p99", 0.99}} {
			alone, ours := quantile(took.alone, q.at), quantile(took.ours, q.at)
			note(kind.name+"start_runtime_ms_"+q.name, alone)
			note(kind.name+"start_ms_"+q.name, ours)
			note(kind.name+"start_added_ms_"+q.name, ours-alone)
			note(kind.name+"start_ratio_"+q.name, ours/alone)
			if kind.podman != nil {
				podman := quantile(took.podman, q.at)
				note(kind.name+"start_podman_ms_"+q.name, podman)
				note(kind.name+"start_podman_ratio_"+q.name, ours/podman)
			}
			note(kind.name+"stop_ms_"+q.name, quantile(took.stops, q.at))
		}
	}
	h.away.Store(false)
}

// durations are in ms, each from the call to the program's first instructions, but for stops.
type durations struct{ alone, ours, podman, stops []float64 }

// starts measures n starts of a task, in turns with the runtime alone, which gets the same
// spec and root, and with podman, unless that is nil.
func (h *host) starts(n int, tc plugin.TaskConfig, podman *podman) (took durations) {
	h.t.Helper()
	first, _ := h.startFirst(tc) // its root is there as long as it runs
	defer h.stop(first)
	spec := taskFile[specs.Spec](h, first, filepath.Join(shim.BundleDir, "config.json"))
	ways := []func(){
		func() { took.alone = append(took.alone, h.runtimeAlone(spec)) },
		func() {
			id, ms := h.startFirst(tc)
			took.ours = append(took.ours, ms)
			h.rest() // what the start has left to the disk isn't the stop's
			took.stops = append(took.stops, h.stop(id))
		},
	}
	if podman != nil {
		ways = append(ways, func() { took.podman = append(took.podman, podman.run()) })
	}
	for i := range n {
		for k := range ways {
			h.rest()
			ways[(i+k)%len(ways)]() // each comes after each other one
		}
	}
	return took
}

// startFirst starts a task as Nomad does, and returns how long it took.
func (h *host) startFirst(tc plugin.TaskConfig) (id string, ms float64) {
	h.t.Helper()
	id = h.taskOf(tc)
	fifo := filepath.Join(h.allocOf(id), "stdout.fifo")
	err := errors.Join(copyFile(h.program, filepath.Join(h.allocOf(id), "alloc", firstName)), unix.Mkfifo(fifo, 0o600))
	if err != nil {
		h.t.Fatal(err)
	}
	out, err := os.OpenFile(fifo, os.O_RDWR, 0) // it doesn't wait for the task
	if err != nil {
		h.t.Fatal(err)
	}
	defer func() { _ = out.Close() }()
	h.change(id, func(cfg *nomadpb.TaskConfig) { cfg.StdoutPath = fifo })
	begin := mono()
	h.start(id)
	return id, since(h.t, begin, out)
}

// runtimeAlone is how long the runtime takes by itself with the same spec.
func (h *host) runtimeAlone(spec specs.Spec) float64 {
	h.t.Helper()
	ctx := context.Background()
	id := fmt.Sprintf("bench-alone-%d-%d", os.Getpid(), h.n.Add(1))
	dir := filepath.Join(h.dir, id)
	groups, err := cgroup.Detect(cgroup.DefaultRoot)
	if err != nil {
		h.t.Fatal(err)
	}
	group, err := groups.Group(id)
	if err != nil {
		h.t.Fatal(err)
	}
	linux := *spec.Linux
	linux.CgroupsPath = group.OCIPath()
	spec.Linux = &linux
	bundle := filepath.Join(dir, "bundle")
	// What a task's root is made of: directories to mount on, and links.
	err = (oci.Host{Root: "/"}).WriteBundle(bundle, &oci.Task{Args: []string{"/bin/true"}, CgroupPath: group.OCIPath(),
		Edit: func(s *specs.Spec) error { *s = spec; return nil }})
	if err != nil {
		h.t.Fatal(err)
	}
	r := oci.NewRunc(h.runtime, filepath.Join(h.dir, "alone"))
	pidFile := filepath.Join(dir, "pid")
	read, write, err := os.Pipe()
	if err != nil {
		h.t.Fatal(err)
	}
	defer func() { _ = read.Close() }()
	begin := mono()
	err = r.Create(ctx, oci.CreateOptions{ID: id, Bundle: bundle, PidFile: pidFile, Stdout: write})
	if err = errors.Join(err, write.Close()); err != nil {
		h.t.Fatal(err)
	}
	if err := r.Start(ctx, id); err != nil {
		h.t.Fatal(err)
	}
	took := since(h.t, begin, read)
	pid, err := oci.ReadPid(pidFile)
	if err != nil {
		h.t.Fatal(err)
	}
	var status unix.WaitStatus
	killed := group.Kill()
	_, waited := unix.Wait4(pid, &status, 0, nil) // it came to us: see newHost
	if err := errors.Join(killed, waited, r.Delete(ctx, id, true), group.Remove(ctx), oci.RemoveBundle(bundle)); err != nil {
		h.t.Fatal(err)
	}
	return took
}

// podman runs containers of an image with the host's runtime and storage of its own.
type podman struct {
	t    *testing.T
	args []string
}

// newPodman has podman get the image; nil where it isn't installed.
func (h *host) newPodman(ref string) *podman {
	h.t.Helper()
	path, err := exec.LookPath("podman")
	if err != nil {
		return nil
	}
	dir := filepath.Join(h.dir, "podman")
	in := func(args ...string) []string { return podmanIn(path, dir, h.runtime, args...) }
	pull := in("pull", "-q", "--tls-verify=false", ref)
	if out, err := exec.Command(pull[0], pull[1:]...).CombinedOutput(); err != nil {
		h.t.Fatalf("podman pull: %v\n%s", err, out)
	}
	// What our tasks have: no network, and a runtime that may be built without seccomp. Podman's
	// own limits are above what a process in a container of its own may set.
	return &podman{h.t, in("run", "--rm", "--pull=never", "--network=none", "--security-opt=seccomp=unconfined",
		"--ulimit=nofile=1024:1024", "--ulimit=nproc=1024:1024", ref, "/bin/"+firstName, "once")}
}

// podmanIn is a command line of podman's with all of its files in dir.
func podmanIn(podman, dir, runtime string, args ...string) []string {
	return append([]string{podman, "--runtime", runtime, "--root", filepath.Join(dir, "root"), "--runroot", filepath.Join(dir, "run"),
		"--tmpdir", filepath.Join(dir, "tmp"), "--storage-driver", "overlay", "--cgroup-manager", "cgroupfs"}, args...)
}

// run measures one container.
func (p *podman) run() float64 {
	p.t.Helper()
	cmd := exec.Command(p.args[0], p.args[1:]...)
	var out, problems bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &problems
	begin := mono()
	if err := cmd.Run(); err != nil {
		p.t.Fatalf("podman run: %v\n%s", err, problems.Bytes())
	}
	return since(p.t, begin, &out)
}

// since reads when the program ran, and returns how long that was after begin, in ms.
func since(t *testing.T, begin int64, out io.Reader) float64 {
	t.Helper()
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("read the program's first word: %v", err)
	}
	at, err := strconv.ParseInt(strings.TrimSpace(line), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return float64(at-begin) / 1e6
}

func buildFirst(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), firstName)
	cmd := exec.Command("go", "build", "-trimpath", "-ldflags=-s -w", "-o", program, "./testdata/first")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the program to start: %v\n%s", err, out)
	}
	return program
}

func copyFile(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, b, 0o755)
}

// pushImage puts an image into the host's registry that has the program in /bin.
func (h *host) pushImage(program string) (ref string) {
	h.t.Helper()
	body, err := os.ReadFile(program)
	if err != nil {
		h.t.Fatal(err)
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	err = w.WriteHeader(&tar.Header{Name: "bin/" + firstName, Mode: 0o755, Size: int64(len(body))})
	if err == nil {
		_, err = w.Write(body)
	}
	if err = errors.Join(err, w.Close()); err != nil {
		h.t.Fatal(err)
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil })
	if err != nil {
		h.t.Fatal(err)
	}
	here := image.HostPlatform()
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: here.OS, Architecture: here.Architecture})
	if err == nil {
		img, err = mutate.AppendLayers(img, layer)
	}
	ref = h.registry + "/first:1"
	if err == nil {
		err = crane.Push(img, ref, crane.Insecure)
	}
	if err != nil {
		h.t.Fatal(err)
	}
	return ref
}
