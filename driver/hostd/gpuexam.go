package hostd

import (
	"cmp"
	"context"
	"slices"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/prover"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// takesChallenges reports whether a card is whole and for sale, and has memory of its own.
func (d *daemon) takesChallenges(info *hostapi.GPUInfo, device *hostapi.GPUDevice) bool {
	v, _ := d.gpus.trials.result(device.UUID, info.DriverVersion)
	isWhole := device.Parent == "" && (device.MIG == nil || !*device.MIG)
	return isWhole && device.Withheld == "" && device.MemoryMiB != nil && !v.Unified && !slices.Contains(info.WithoutSpec, device.UUID)
}

func (d *daemon) isIdleCard(uuid string) bool { return !d.pauseState().Paused && d.holder(uuid) == nil }

// gpuProver returns the prover for the cards of a report.
func (d *daemon) gpuProver(cards []*joulev1.GpuCard) *prover.GPUs {
	probe, _ := gpu.FindProbe(d.cfg.GPU.Probe) // without it, there are no cards
	return &prover.GPUs{
		Probe: probe, Platform: cmp.Or(d.cfg.GPU.OpenCLPlatform, gpu.NVIDIAPlatform), Cards: cards, Log: d.log,
		IsIdle: d.isIdleCard, Take: d.gpus.takeForExam,
		UsedMiB: func(ctx context.Context, uuid string) uint64 { return d.gpus.client().UsedMiB(ctx, uuid) },
	}
}

// takeForExam makes tasks wait for a card until release is called.
func (g *gpus) takeForExam(uuid string) (release func()) {
	g.examined.Store(uuid, true)
	return func() { g.examined.Delete(uuid) }
}

func (g *gpus) isExamined(uuid string) bool {
	_, found := g.examined.Load(uuid)
	return found
}
