package gpukit

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/joulecloud/joule/driver/cdi"
	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/meter"
	"github.com/joulecloud/joule/internal/cuda"
)

// These checks try what Joule has only read in NVIDIA's and PyTorch's sources.

// addAssumption reports whether an assumption holds. found is what this machine has.
func (k *kit) addAssumption(what string, holds bool, found string) {
	c := Check{What: what, Ours: "yes", Theirs: "yes", By: "Joule assumes", Verdict: OK, Note: found}
	if !holds {
		c.Ours, c.Verdict = "no", Differs
	}
	k.report.add(c)
}

func (k *kit) addUntried(what, why string) {
	k.report.add(Check{What: what, Ours: "not known", Theirs: "yes", By: "Joule assumes", Verdict: Unknown, Note: why})
}

// checkIdleSamples comes before the load. Without such samples, no customer is told of an idle card.
func (k *kit) checkIdleSamples(ctx context.Context, d *gpu.Device) {
	const what, watchFor = "an idle card gives samples of 0 %", 3 * time.Second
	var series gpuwatch.Series
	before, _ := k.read(ctx, d.UUID, 0) // the next reading reports a failure
	series.Take(before.Samples, time.Now())
	machine.Sleep(ctx, watchFor)
	r, err := k.read(ctx, d.UUID, series.Query(d.UUID).SinceUs)
	if err != nil || r.Samples == nil || len(r.Processes) > 0 {
		k.addUntried(what, "this needs a card with utilisation samples and without processes")
		return
	}
	if slices.ContainsFunc(r.Samples, func(s gpu.Sample) bool { return s.Percent > 0 }) {
		k.addUntried(what, "the card was in use, perhaps for a screen")
		return
	}
	if r.BusyPercent != nil {
		k.addAssumption(what, *r.BusyPercent == 0, fmt.Sprintf("it gives none, and hostd takes its utilisation of %d %% for one", *r.BusyPercent))
		return
	}
	least := int(watchFor.Microseconds() / meter.SamplePeriodMaxUs)
	k.addAssumption(what, len(r.Samples) >= least, fmt.Sprintf("%d samples in %v", len(r.Samples), watchFor))
}

// checkIdleMemory comes before the load. A card that fails it would never be sold.
func (k *kit) checkIdleMemory(ctx context.Context, d *gpu.Device) {
	const what = "a card without programs isn't taken for occupied"
	r, err := k.read(ctx, d.UUID, 0)
	if err != nil || r.MemoryUsedMiB == nil || len(r.Processes) > 0 {
		k.addUntried(what, "this needs a card that tells its memory's use, and has no processes")
		return
	}
	share := gpuwatch.OwnersShareMiB(d)
	k.addAssumption(what, *r.MemoryUsedMiB <= share, fmt.Sprintf("%d MiB are in use, and %d are allowed", *r.MemoryUsedMiB, share))
}

// checkAfterLoad compares what a load has left with what hostd expects after a task.
func (k *kit) checkAfterLoad(ctx context.Context, m *measurement) {
	const clock, release = "the stamps of samples count microseconds", "a program's memory is free within 3 s of its end"
	const lagMax = 2*time.Second + lastSamples // a card may give no samples once it is idle
	if newestUs := m.meter.SamplesSince(m.device.UUID); newestUs != 0 {
		lag := time.UnixMicro(int64(m.untilUs)).Sub(time.UnixMicro(int64(newestUs)))
		k.addAssumption(clock, lag.Abs() <= lagMax, "the newest is "+rounded(lag.Abs())+" from the load's end")
	}
	machine.Sleep(ctx, gpuwatch.ReleaseWait-lastSamples)
	after, err := k.read(ctx, m.device.UUID, 0)
	if err != nil || after.MemoryUsedMiB == nil || m.before.MemoryUsedMiB == nil {
		k.addUntried(release, "the card doesn't tell its memory's use")
		return
	}
	left := int64(*after.MemoryUsedMiB) - int64(*m.before.MemoryUsedMiB)
	k.addAssumption(release, left < int64(m.load.bytes>>20), fmt.Sprintf("%d MiB more are in use than before the load", left))
}

var brandPattern = regexp.MustCompile(`Product Brand +: (.+)`)

// checkBrand compares the model's name, by which hostd chooses a task's libcuda, with the card's brand.
func (k *kit) checkBrand(ctx context.Context, d *gpu.Device) {
	const what = "a desktop card is recognised by its name"
	out, _ := k.smi.run(ctx, "--query", fmt.Sprint("--id=", d.Index)) // the inventory's check reports a failure
	match := brandPattern.FindStringSubmatch(out)
	if match == nil {
		k.addUntried(what, "nvidia-smi names no brand")
		return
	}
	isDesktop := cuda.NeedsHostsLibrary(match[1])
	k.addAssumption(what, !isDesktop || cuda.NeedsHostsLibrary(d.Model), d.Model+" has the brand "+match[1])
}

const pyTorchBuild = `import re, torch
oldest = min(int(re.search(r"\d+", name)[0]) for name in torch.cuda.get_arch_list())
print(torch.__version__, torch.version.cuda, oldest / 10)`

// checkPyTorch compares the oldest card that an installed PyTorch supports with what placement would ask for.
func (k *kit) checkPyTorch(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	cmd := exec.CommandContext(ctx, k.cfg.Python, "-c", pyTorchBuild)
	cmd.WaitDelay = time.Second
	out, _ := cmd.Output() // most machines have no PyTorch
	var release, cudaVersion, oldest string
	if _, err := fmt.Sscan(string(out), &release, &cudaVersion, &oldest); err != nil {
		return
	}
	if asked := cuda.UsualCompute(cuda.Parse(cudaVersion), "pytorch/pytorch:"+release); asked.Known() {
		k.addAssumption("PyTorch runs on the cards that placement chooses", !asked.Less(cuda.Parse(oldest)),
			fmt.Sprintf("PyTorch %s with CUDA %s needs compute capability %s, and placement asks for %s", release, cudaVersion, oldest, asked))
	}
}

// checkInjection looks at the mounts and hooks that the specs give a task.
func (k *kit) checkInjection(dirs cdi.Dirs, names []string) {
	const mounts, hook = "everybody may read the driver's files", "only " + cuda.CompatHook + " selects an image's libcuda"
	task := &specs.Spec{Process: &specs.Process{}, Hooks: &specs.Hooks{}}
	if err := dirs.Edit(names)(task); err != nil {
		k.addUntried(mounts, err.Error())
		return
	}
	var private, otherHooks []string
	for _, m := range task.Mounts { // they get no ID mapping
		if info, err := os.Stat(m.Source); err == nil && info.Mode().Perm()&0o004 == 0 {
			private = append(private, m.Source)
		}
	}
	k.addAssumption(mounts, len(private) == 0, strings.Join(private, ", "))

	kept := slices.DeleteFunc(task.Hooks.CreateContainer, func(h specs.Hook) bool { return slices.Contains(h.Args, cuda.CompatHook) })
	for _, h := range slices.Concat(kept, task.Hooks.CreateRuntime, task.Hooks.StartContainer) {
		if command := strings.Join(h.Args, " "); strings.Contains(command, "cuda-compat") {
			otherHooks = append(otherHooks, command)
		}
	}
	k.addAssumption(hook, len(otherHooks) == 0, strings.Join(otherHooks, ", "))
}
