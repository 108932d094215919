package hostd

import (
	"fmt"
	"slices"

	"github.com/joulecloud/joule/driver/gpu"
)

// unlisted reports whether sell.gpus leaves out both a device and its parent GPU.
func (g *gpus) unlisted(d *gpu.Device) bool {
	return g.sold != nil && !slices.Contains(g.sold, d.UUID) && !slices.Contains(g.sold, d.Parent)
}

// excluded reports whether the owner keeps a device, by sell.gpus or gpu.exclude.
func (g *gpus) excluded(d *gpu.Device) bool {
	return g.unlisted(d) || slices.Contains(g.cfg.Exclude, d.UUID) || slices.Contains(g.cfg.Exclude, d.Parent)
}

// withheld says why no task gets a device; "": it is for sale.
func (g *gpus) withheld(d *gpu.Device) string {
	if g.unlisted(d) {
		return aboutGPU(d, "isn't for sale (sell.gpus)")
	}
	if g.excluded(d) {
		return aboutGPU(d, "isn't for sale (gpu.exclude)")
	}
	if d.Fault != "" {
		return aboutGPU(d, d.Fault)
	}
	return ""
}

func aboutGPU(d *gpu.Device, rest string) string {
	if d.Model == "" {
		return fmt.Sprintf("GPU %s %s", d.UUID, rest)
	}
	return fmt.Sprintf("GPU %s (%s) %s", d.UUID, d.Model, rest)
}

// faults names the faulty cards that are meant to be sold, and configured UUIDs that match no
// device: a mistyped one would sell or keep the wrong card.
func (g *gpus) faults(devices []gpu.Device) (problems []string) {
	for _, d := range devices {
		if d.Fault != "" && d.Parent == "" && !g.excluded(&d) {
			problems = append(problems, aboutGPU(&d, d.Fault))
		}
		hasParts := slices.ContainsFunc(devices, func(part gpu.Device) bool { return part.Parent == d.UUID })
		if !usable(&d) && !hasParts && !g.excluded(&d) {
			problems = append(problems, aboutGPU(&d, "is in MIG mode but has no MIG devices, as after a boot: run nvidia-smi mig -cgi PROFILES -C, then joule join"))
		}
	}
	return slices.Concat(problems, unknownGPUs("gpu.exclude", g.cfg.Exclude, devices), unknownGPUs("sell.gpus", g.sold, devices))
}

func unknownGPUs(field string, uuids []string, devices []gpu.Device) (problems []string) {
	for i, uuid := range uuids {
		if !slices.ContainsFunc(devices, func(d gpu.Device) bool { return d.UUID == uuid }) {
			problems = append(problems, fmt.Sprintf("%s[%d] is no GPU of this host (got %q): run nvidia-smi -L for their UUIDs", field, i, uuid))
		}
	}
	return problems
}

// checkGPUFault tells a task's customer once that one of its GPUs has gone bad. The task runs on,
// since the fault may lie in memory that it doesn't use.
func (t *task) checkGPUFault() {
	for _, d := range t.d.gpus.devices() {
		if d.Fault != "" && slices.Contains(t.devices, d.UUID) && t.gpuTold.CompareAndSwap(false, true) {
			t.notify("A GPU of the task is faulty, so check the task's results. The supplier is told: " + aboutGPU(&d, d.Fault))
		}
	}
}
