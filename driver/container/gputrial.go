package container

import (
	"bytes"
	"cmp"
	"context"
	"debug/elf"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/joulecloud/joule/driver/cdi"
	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/unmount"
)

const (
	trialProgram     = "/joule-gpu-probe"
	trialMemoryBytes = 2 << 30
)

// baseLibraries are what the probe and NVIDIA's driver may expect of every image.
var baseLibraries = []string{"libc.so.6", "libdl.so.2", "libm.so.6", "libpthread.so.0", "libresolv.so.2", "librt.so.1", "libgcc_s.so.1", "libstdc++.so.6"}

// TryCUDA has the GPU probe run a kernel on a card, in a container like that of a task with an image. The container
// has only baseLibraries, so CUDA's libraries and devices must come from the CDI spec.
func (r *Runner) TryCUDA(ctx context.Context, probe, uuid string) (_ *gpu.CUDAStart, err error) {
	r.trialMu.Lock()
	defer r.trialMu.Unlock()
	runtime, err := r.choose(ctx, "")
	if err != nil {
		return nil, err
	}
	group, err := r.trialGroup()
	if err != nil {
		return nil, err
	}
	dir := r.trialDir()
	if err := removeTrial(ctx, dir, group); err != nil { // sweepTrial may have failed, or not run yet
		return nil, err
	}
	defer func() { err = errors.Join(err, removeTrial(ctx, dir, group)) }()

	t := &oci.Task{
		Args: []string{trialProgram, gpu.StartCUDAArg, "libcuda.so.1"}, User: "0", NetworkNone: true,
		CgroupPath: group.OCIPath(), MemoryBytes: trialMemoryBytes, PidsMax: r.cfg.Isolation.PidsMax,
		Seccomp: runtime.Seccomp && !runtime.OwnKernel && r.cfg.Isolation.Seccomp != Off,
		Edit:    cdi.Dirs(r.cfg.CDIDirs).Edit(cdiNames([]string{uuid})),
		Root:    &oci.Root{Dir: filepath.Join(dir, "root")},
	}
	if r.mapsIDs(runtime) {
		t.Root.FirstID, t.Root.IDs, t.Root.Sys = image.ProbeIDs, image.IDsPerTask, filepath.Join(dir, "sys")
	}
	t.Mounts, err = trialMounts(probe)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(makeTrialRoot(t.Root), group.CreateAll()); err != nil {
		return nil, fmt.Errorf("prepare a container: %w", err)
	}
	bundle, err := writeBundle(dir, t, true)
	if err != nil {
		return nil, err
	}
	return runTrial(ctx, oci.NewRunc(runtime.Path, filepath.Join(dir, "state")), group, oci.CreateOptions{
		ID: r.trialID(), Bundle: bundle, PidFile: filepath.Join(dir, "pid"), LogFile: filepath.Join(dir, "log")})
}

func (r *Runner) trialID() string { return "gpu-trial-" + hostapi.ContainerID(r.cfg.DataDir)[:12] }

func (r *Runner) trialDir() string { return filepath.Join(r.cfg.RunDir(), "gpu-trial") }

func (r *Runner) trialGroup() (*cgroup.Group, error) {
	host, err := cgroup.Detect(cgroup.DefaultRoot)
	if err != nil {
		return nil, err
	}
	return host.Group(r.trialID())
}

// sweepTrial removes the trial that a killed hostd has left. Its process may still hold the card.
func (r *Runner) sweepTrial() {
	r.trialMu.Lock()
	defer r.trialMu.Unlock()
	if _, err := os.Lstat(r.trialDir()); errors.Is(err, os.ErrNotExist) {
		return
	}
	group, err := r.trialGroup()
	if err == nil {
		err = removeTrial(context.Background(), r.trialDir(), group)
	}
	if err != nil {
		r.logger().Error("the GPU trial of an earlier hostd can't be removed", "error", err)
	}
}

// trialMounts returns the probe, its dynamic loader, and the base libraries that lie beside that loader.
func trialMounts(probe string) ([]oci.Mount, error) {
	program, err := elf.Open(probe)
	if err != nil {
		return nil, err
	}
	defer func() { _ = program.Close() }() // it was only read
	section := program.Section(".interp")
	if section == nil {
		return nil, fmt.Errorf("%s is linked statically, and can't load CUDA", probe)
	}
	text, err := section.Data()
	if err != nil {
		return nil, err
	}
	loader := string(bytes.TrimRight(text, "\x00"))
	source, err := filepath.EvalSymlinks(loader)
	if err != nil {
		return nil, err
	}
	mounts := []oci.Mount{{Source: probe, Target: trialProgram, ReadOnly: true}, {Source: source, Target: loader, ReadOnly: true}}
	for _, name := range baseLibraries {
		path := filepath.Join(filepath.Dir(source), name)
		if _, err := os.Stat(path); err == nil {
			mounts = append(mounts, oci.Mount{Source: path, Target: path, ReadOnly: true})
		}
	}
	return mounts, nil
}

// makeTrialRoot makes an empty root, with the files that NVIDIA's hook needs before it registers the driver's libraries.
func makeTrialRoot(root *oci.Root) error {
	dir, id := filepath.Dir(root.Dir), int(root.FirstID)
	etc := filepath.Join(root.Dir, "etc")
	cache, conf := filepath.Join(etc, "ld.so.cache"), filepath.Join(etc, "ld.so.conf")
	errs := []error{
		os.MkdirAll(etc, 0o755),
		os.Chmod(dir, 0o711),
		os.WriteFile(cache, nil, 0o644),
		os.WriteFile(conf, []byte("include /etc/ld.so.conf.d/*.conf\n"), 0o644),
	}
	for _, path := range []string{root.Dir, etc, cache, conf} {
		errs = append(errs, os.Chown(path, id, id))
	}
	if root.Sys != "" {
		errs = append(errs, os.Mkdir(root.Sys, 0o755), image.BindSys(root.Sys))
	}
	return errors.Join(errs...)
}

// runTrial runs the container. Its output ends with its result, or begins with why it has failed.
func runTrial(ctx context.Context, runtime *oci.Runc, group *cgroup.Group, options oci.CreateOptions) (*gpu.CUDAStart, error) {
	output, err := os.Create(options.LogFile + ".output")
	if err != nil {
		return nil, err
	}
	defer func() { _ = output.Close() }() // it is removed afterwards
	options.Stdout, options.Stderr = output, output
	if err := runtime.Create(ctx, options); err != nil {
		return nil, err
	}
	defer func() { _ = runtime.Delete(context.WithoutCancel(ctx), options.ID, true) }() // removeTrial reports what stays
	if err := runtime.Start(ctx, options.ID); err != nil {
		return nil, err
	}
	if err := group.WaitEmpty(ctx); err != nil {
		return nil, fmt.Errorf("CUDA hangs: %w", err)
	}
	text, err := io.ReadAll(io.NewSectionReader(output, 0, 1<<16))
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	started := &gpu.CUDAStart{}
	if json.Unmarshal([]byte(lines[len(lines)-1]), started) != nil {
		return nil, errors.New(cmp.Or(lines[0], "the program ended without output"))
	}
	return started, nil
}

func removeTrial(ctx context.Context, dir string, group *cgroup.Group) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), probeEnd)
	defer cancel()
	if err := errors.Join(group.Kill(), group.WaitEmpty(ctx), group.Remove(ctx), unmount.Below(dir)); err != nil {
		return err // nothing is removed that may be the host's
	}
	return os.RemoveAll(dir)
}
