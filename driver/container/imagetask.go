package container

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/oci"
)

// Check reports every fault of the request, each with its field and value.
func (r *Runner) Check(req *hostapi.StartRequest, containerID string) error {
	t, _, err := r.ociTask(req, containerID)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), chooseWait)
	defer cancel()
	rt, err := r.choose(ctx, req.Runtime)
	errs := []error{err, r.checkDevices(req.Devices), r.checkFence(t, rt, req.Image != ""), checkProbe(req, rt)}
	_, volumesErr := r.cfg.Isolation.checkVolumes(req)
	errs = append(errs, volumesErr, checkJobKeys(&req.JobKeys, req.Image != ""), checkModels(req, t))
	for _, v := range req.Volumes {
		t.Mounts = append(t.Mounts, oci.Mount{Source: "/", Target: v.TaskPath}) // only to validate the target
	}
	if req.Image != "" {
		errs = append(errs, r.checkImage(req))
		// What the image says is not known yet.
		t.Args = append([]string{"the image's"}, t.Args...)
		t.Root = &oci.Root{}
	}
	return errors.Join(append(errs, t.Validate())...)
}

func (r *Runner) checkImage(req *hostapi.StartRequest) error {
	c := r.cache.Load()
	if c.err != nil {
		return fmt.Errorf("image: %w", c.err)
	}
	ref, err := imageRef(req)
	if err != nil {
		return err
	}
	return c.store.Check(ref)
}

// ociTask converts a request to an oci.Task. prepare adds the settings from the image
// later.
func (r *Runner) ociTask(req *hostapi.StartRequest, containerID string) (*oci.Task, *cgroup.Group, error) {
	host, err := cgroup.Detect(cgroup.DefaultRoot)
	if err != nil {
		return nil, nil, err
	}
	group, err := host.Group(containerID)
	if err != nil {
		return nil, nil, err
	}
	iso := &r.cfg.Isolation
	t := &oci.Task{
		Env:         req.Env,
		User:        req.User,
		WorkDir:     req.WorkDir,
		Hostname:    req.Hostname,
		NetworkPath: req.NetworkPath,
		NetworkNone: req.NetworkNone || req.NetworkPath == "" && (req.Service != nil || len(req.Reach) > 0 || !r.cfg.AllowHostNetwork),
		CgroupPath:  group.OCIPath(),
		CPUShares:   uint64(max(req.CPUShares, 0)),
		MemoryBytes: max(req.MemoryMiB, req.MemoryMax) << 20,
		NoSwap:      host.LimitsSwap(),
		PidsMax:     iso.PidsMax,
		Edit:        r.gpuEdit(req),
	}
	if req.MemoryMax > req.MemoryMiB || req.MemoryMax == hostapi.NoLimit {
		t.MemorySoft = req.MemoryMiB << 20
	}
	if req.MemoryMax == hostapi.NoLimit {
		t.MemoryBytes = 0
	}
	if req.Command != "" {
		t.Args = append([]string{req.Command}, req.Args...)
	} else {
		t.Args = req.Args
	}
	var errs []error
	if req.CPUHardLimit || iso.CPUHardLimit {
		t.CPUMilli = req.CPUMilli
		if t.CPUMilli == 0 {
			errs = append(errs, errors.New("cpu_hard_limit: Nomad doesn't say how much CPU the task has"))
		}
	}
	if req.PidsLimit > iso.PidsMax {
		errs = append(errs, fmt.Errorf("pids_limit: must be at most this host's %d (got %d)", iso.PidsMax, req.PidsLimit))
	} else if req.PidsLimit > 0 {
		t.PidsMax = req.PidsLimit
	}
	if most := iso.DiskMax >> 20; req.DiskLimit > most {
		errs = append(errs, fmt.Errorf("disk_limit: must be at most this host's %d MiB (got %d)", most, req.DiskLimit))
	}
	t.Capabilities, err = oci.Capabilities(req.CapAdd, req.CapDrop, iso.CapAllow)
	errs = append(errs, err)
	for name, text := range req.Ulimits {
		u, err := oci.ParseUlimit(name, text)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		t.Ulimits = append(t.Ulimits, u)
	}
	applyJobKeys(t, &req.JobKeys)
	if req.Env[batchinit.ConfigVariable] != "" {
		t.Tmpfs = append(t.Tmpfs, oci.Tmpfs{Target: batchinit.PipeDir, Bytes: 4096})
	}
	if t.ShmBytes == 0 {
		t.ShmBytes = defaultShmBytes(req)
	}
	errs = append(errs, addSysctls(t, req.Sysctls), checkPaths(req))
	if t.Cores, err = initialCores(host, r.cfg.Cores, req); err != nil {
		errs = append(errs, fmt.Errorf("cores: %w", err))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, nil, err
	}
	// Nomad's agent writes, turns over and reads logs as root, and follows the links
	// that it finds among them (CVE-2026-6959): tasks may only read there.
	logs := ""
	if dir := filepath.Join(req.AllocDir, "logs"); req.AllocDir != "" && isDir(dir) {
		logs = dir
	}
	for _, m := range []oci.Mount{
		{Source: req.AllocDir, Target: "/alloc"},
		{Source: logs, Target: "/alloc/logs", ReadOnly: true},
		{Source: req.LocalDir, Target: "/local"},
		{Source: req.SecretsDir, Target: "/secrets"},
	} {
		if m.Source != "" {
			t.Mounts = append(t.Mounts, m)
		}
	}
	for _, m := range req.Mounts {
		t.Mounts = append(t.Mounts, oci.Mount{Source: m.HostPath, Target: m.TaskPath, ReadOnly: m.ReadOnly})
	}
	return t, group, nil
}

func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// checkPaths refuses symlinks in the paths of the allocation that get mounted, since they
// could lead outside it. Nomad's agent unpacks artifacts there as root, and a git
// repository may contain symlinks. Nothing else writes there, so the result holds until the
// task runs.
func checkPaths(req *hostapi.StartRequest) error {
	allocation := filepath.Dir(req.AllocDir)
	var errs []error
	check := func(field, path string) {
		if rel, err := filepath.Rel(allocation, path); path == "" || err != nil || !filepath.IsLocal(rel) {
			return // not the allocation's: a volume
		}
		if err := nofollow.Check(allocation, path); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", field, err))
		}
	}
	check("alloc_dir", req.AllocDir)
	check("alloc_dir", filepath.Join(req.AllocDir, "logs"))
	check("local_dir", req.LocalDir)
	check("secrets_dir", req.SecretsDir)
	for i, m := range req.Mounts {
		check(fmt.Sprintf("mounts[%d].host_path", i), m.HostPath)
	}
	return errors.Join(errs...)
}

// chooseWait bounds how long Check waits to learn which runtimes work.
const chooseWait = 10 * time.Second

// fromImage fills in what the job leaves to the image.
func fromImage(t *oci.Task, req *hostapi.StartRequest, cfg *v1.Config) {
	entrypoint, command := cfg.Entrypoint, cfg.Cmd
	if req.Entrypoint != nil {
		entrypoint, command = req.Entrypoint, nil
	}
	if len(entrypoint) == 1 && entrypoint[0] == "" {
		entrypoint = nil // as Docker has it: [""] is none
	}
	if len(t.Args) > 0 {
		command = t.Args
	}
	t.Args = append(append([]string{}, entrypoint...), command...)
	env := map[string]string{"HOSTNAME": hostname(t)}
	for _, kv := range cfg.Env {
		k, v, _ := strings.Cut(kv, "=")
		env[k] = v
	}
	for k, v := range req.Env {
		env[k] = v
	}
	t.Env = env
	if t.User == "" {
		t.User = cfg.User
	}
	if t.WorkDir == "" {
		t.WorkDir = path.Join("/", cfg.WorkingDir)
	}
}

// imageFileName is the file in a task's directory that records its image.
const imageFileName = "image.json"

type imageFile struct {
	ID         string `json:"id"`
	StopSignal string `json:"stop_signal,omitempty"`
	// Guessed is true until the registry has confirmed the image.
	Guessed bool `json:"guessed,omitempty"`
}

func writeImageFile(dir string, f imageFile) error {
	b, err := json.Marshal(f)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, imageFileName), b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", imageFileName, err)
	}
	return nil
}

func readImageFile(dir string) (f imageFile, err error) {
	b, err := os.ReadFile(filepath.Join(dir, imageFileName))
	if err == nil {
		err = json.Unmarshal(b, &f)
	}
	return f, err
}

// StopSignal returns the default stop signal of the task in dir: its image's, or SIGTERM.
func StopSignal(dir string) unix.Signal {
	f, err := readImageFile(dir)
	if err != nil {
		return unix.SIGTERM
	}
	sig, err := ParseSignal(f.StopSignal)
	if err != nil { // an older version started it without checking the signal
		return unix.SIGTERM
	}
	return sig
}
