package container

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/cdi"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/internal/cuda"
)

// cdiNames are the devices' names in CDI specs.
func cdiNames(devices []string) []string {
	var names []string
	for _, uuid := range devices {
		names = append(names, gpu.CDIName(uuid))
	}
	return names
}

// gpuEdit returns the function that gives a task its cards.
func (r *Runner) gpuEdit(req *hostapi.StartRequest) func(*specs.Spec) error {
	inject := cdi.Dirs(r.cfg.CDIDirs).Edit(cdiNames(req.Devices))
	return func(s *specs.Spec) error {
		if err := inject(s); err != nil || len(req.Devices) == 0 {
			return err
		}
		if s.Hooks != nil && slices.ContainsFunc(req.GPUModels, cuda.NeedsHostsLibrary) {
			prefersImagesLibrary := func(h specs.Hook) bool { return slices.Contains(h.Args, cuda.CompatHook) }
			s.Hooks.CreateContainer = slices.DeleteFunc(s.Hooks.CreateContainer, prefersImagesLibrary)
		}
		// NCCL from 2.24 and before 2.26.5 would make NUMA calls, which the seccomp filter denies.
		const usesNUMA = "NCCL_CUMEM_HOST_ENABLE"
		if _, isSet := cuda.Environment(s.Process.Env)[usesNUMA]; !isSet {
			s.Process.Env = append(s.Process.Env, usesNUMA+"=0")
		}
		return nil
	}
}

// checkDevices reports devices that can't be injected.
func (r *Runner) checkDevices(devices []string) error {
	dirs, names := cdi.Dirs(r.cfg.CDIDirs), cdiNames(devices)
	err := dirs.Describe(names)
	if err == nil && len(names) > 0 && r.cfg.Isolation.UserNamespace != Off {
		err = dirs.Closed("", names...)
	}
	if err != nil {
		return fmt.Errorf("devices: %w", err)
	}
	return nil
}

// ErrUnsuited means that a task's image needs a newer driver than this host has.
var ErrUnsuited = errors.New("this host's driver is too old")

// checkCUDA refuses a GPU task that would fail at its first call of CUDA, before its time is billed.
func checkCUDA(req *hostapi.StartRequest, imageEnv []string) error {
	env := cuda.Environment(imageEnv)
	if req.Env["NVIDIA_REQUIRE_CUDA"] != "" { // the job may lower the image's requirement
		delete(env, "CUDA_VERSION")
	}
	maps.Copy(env, req.Env)
	has, needs := cuda.Parse(req.HostCUDA), cuda.Required(env)
	if len(req.Devices) == 0 || !has.Known() || !has.Less(needs.LeastDriver()) {
		return nil
	}
	return fmt.Errorf("it needs CUDA %v, but %w: it supports CUDA %v. Constrain driver.joule.gpu.cuda_version, or set %s=true",
		needs, ErrUnsuited, has, cuda.DisableVariable)
}

// writeBundle writes the bundle of the task in dir, and returns its directory.
//
// NVIDIA's createContainer hooks read the bundle, and in a user namespace they run as the task's
// root. So a GPU task's bundle lies beside its root, in a directory that no other user may enter.
func writeBundle(dir string, t *oci.Task, hasGPUs bool) (string, error) {
	host := oci.Host{Root: "/"}
	if !hasGPUs || t.Root == nil || t.Root.FirstID == 0 {
		bundle := filepath.Join(dir, shim.BundleDir)
		return bundle, host.WriteBundle(bundle, t)
	}
	bundle := filepath.Join(filepath.Dir(t.Root.Dir), shim.BundleDir)
	if err := host.WriteBundle(bundle, t); err != nil {
		return "", err
	}
	id := int(t.Root.FirstID)
	return bundle, errors.Join(os.Chown(bundle, id, id), os.Chown(filepath.Join(bundle, "config.json"), id, id))
}

// defaultShmBytes is the size of a task's /dev/shm if its job names none. PyTorch's data loaders
// and NCCL need far more than the usual 64 MiB. What a task stores there counts as its memory.
func defaultShmBytes(req *hostapi.StartRequest) int64 {
	limit := max(req.MemoryMiB, req.MemoryMax) << 20
	if limit == 0 || req.Env[batchinit.ConfigVariable] == "" {
		return max(limit, 64<<20)
	}
	// Killing a command frees none of its files, so they must leave room for a run's init.
	const initBytes = 16 << 20
	indexBytes := limit / 256 // the kernel's index of the pages counts too
	return max(limit-initBytes-indexBytes, limit/4)
}
