package plugin

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// taskDevices are the UUIDs of the GPUs that the task is given: those that
// a device plugin has handed out, or those that the job names
// itself. The device plugin only says which they are; giving them is up to us.
// Nomad doesn't tell a driver which devices it has granted a task: the device
// plugin's variable is all there is, and hostd compares it with what the lease is
// for.
func taskDevices(cfg *nomadpb.TaskConfig, named []string) (uuids []string, err error) {
	var faults []error
	visible, err := gpu.ParseVisible(cfg.DeviceEnv[gpu.VisibleEnv])
	faults = append(faults, err)
	if _, ours := cfg.DeviceEnv[gpu.VisibleEnv]; len(cfg.Devices) > 0 || !ours && len(cfg.DeviceEnv) > 0 {
		faults = append(faults, fmt.Errorf("resources.device: driver %q passes only NVIDIA GPUs on (got what another device plugin hands out: %q)",
			Name, slices.Sorted(maps.Keys(cfg.DeviceEnv))))
	}
	if len(visible) > 0 && len(named) > 0 {
		faults = append(faults, fmt.Errorf("devices: the task's resources have a device block already: use one of the two (got %q)", named))
	}
	if err := errors.Join(faults...); err != nil {
		return nil, err
	}
	if len(named) > 0 {
		return named, nil
	}
	return visible, nil
}

// withoutNVIDIA is the environment without the variables that steer NVIDIA's
// container tools, and the names of those that the job had set.
func withoutNVIDIA(cfg *nomadpb.TaskConfig) (env map[string]string, dropped []string) {
	env = maps.Clone(cfg.Env)
	for _, k := range slices.Sorted(maps.Keys(env)) {
		if !gpu.SteersDevices(k) {
			continue
		}
		delete(env, k)
		if _, ours := cfg.DeviceEnv[k]; !ours {
			dropped = append(dropped, k)
		}
	}
	return env, dropped
}

// gpuAttributes are the host's GPUs as a job can ask for them. Only what hardly
// ever changes is there: each change is a write to Nomad's Raft.
func gpuAttributes(info *hostapi.GPUInfo, set func(name string, a *nomadpb.Attribute)) {
	if info == nil {
		return
	}
	text := func(name, v string) {
		if v != "" {
			set(name, textAttr(v))
		}
	}
	text(".gpu.metering", info.Metering)
	text(".gpu.driver_version", info.DriverVersion)
	text(".gpu.cuda_version", info.CUDAVersion)
	text(".gpu.problem", strings.Join(info.Problems, "; "))
	text(".gpu.faulty", strings.Join(info.Faulty, "; "))
	var models []string
	var least *uint64 // memory
	whole, parts, mig := 0, 0, false
	for _, d := range info.Devices {
		if d.Withheld != "" || slices.Contains(info.WithoutSpec, d.UUID) {
			continue
		}
		if d.Parent != "" {
			parts++
			continue
		}
		whole++
		mig = mig || d.MIG != nil && *d.MIG
		models = append(models, d.Model)
		if d.MemoryMiB != nil && (least == nil || *d.MemoryMiB < *least) {
			least = d.MemoryMiB
		}
	}
	if whole == 0 {
		return
	}
	slices.Sort(models)
	text(".gpu.model", strings.Join(slices.Compact(models), ", "))
	set(".gpu.count", intAttr(int64(whole)))
	set(".gpu.mig", boolAttr(mig))
	if mig {
		set(".gpu.mig.count", intAttr(int64(parts)))
	}
	if least != nil {
		set(".gpu.memory_mib", intAttr(int64(*least)))
	}
}
