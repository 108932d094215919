package join

import (
	"context"
	"path/filepath"
	"slices"
)

const gpuSpec = "/etc/cdi/joule-nvidia.yaml"

// describeGPUs writes the CDI spec by which tasks get NVIDIA's devices. It leaves a machine alone
// that has one, since a second spec of the same devices makes both unusable.
func (s *setup) describeGPUs(ctx context.Context) error {
	if !exists("/proc/driver/nvidia") {
		return nil
	}
	for _, dir := range s.cfg.GPU.CDIDirs {
		specs, _ := filepath.Glob(filepath.Join(dir, "*nvidia*"))
		if slices.ContainsFunc(specs, func(path string) bool { return path != gpuSpec }) {
			return s.remove(gpuSpec)
		}
	}
	toolkit := findProgram("nvidia-ctk")
	if toolkit == "" {
		s.Say("The GPUs earn nothing yet. Install NVIDIA's Container Toolkit (nvidia-container-toolkit-base), then run `joule join` again.")
		return nil
	}
	spec, err := run(ctx, toolkit, "cdi", "generate", "--device-name-strategy=uuid")
	if err != nil {
		return err
	}
	return s.put(gpuSpec, []byte(spec+"\n"), 0o644)
}

func (s *setup) removeGPUSpec(context.Context) error { return s.remove(gpuSpec) }
