package gpukit

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
)

// Tolerances. Utilisation is sampled over up to a second, nvidia-smi's power is a
// mean over one, and a CUDA context needs memory of its own.
const (
	busyTolerance    = 10.0 // percentage points
	smiBusyTolerance = 15.0
	energyTolerance  = 15.0 // percent of the reference
	memoryTolerance  = 16.0 // MiB
	contextMiB       = 2048.0
	accountTolerance = 1500.0 // ms
)

const byLoad = "the load"

// checkMetering runs the load on a device and compares all that was read meanwhile.
func (k *kit) checkMetering(ctx context.Context, d *gpu.Device) {
	m, err := k.measure(ctx, d)
	if err != nil {
		k.report.add(Check{GPU: d.UUID, What: "metering", Verdict: Differs, Note: err.Error()})
		return
	}
	checks := append(m.checkBusy(), m.checkEnergy(), m.checkMemoryUsed())
	if m.load != nil {
		checks = append(checks, m.checkMemoryGrowth())
		checks = append(checks, m.checkProcesses()...)
		checks = append(checks, k.checkAccounting(ctx, m))
	}
	for _, c := range checks {
		c.GPU = d.UUID
		k.report.add(c)
	}
	if m.load != nil {
		k.checkAfterLoad(ctx, m)
	}
}

// compareNumbers fills in c's values and verdict. The verdict is Unknown if either number
// is nil.
func compareNumbers(c Check, ours, theirs *float64, tolerance float64) Check {
	c.Verdict = Unknown
	if ours != nil {
		c.Ours = strconv.FormatFloat(*ours, 'f', 1, 64)
	}
	if theirs != nil {
		c.Theirs = strconv.FormatFloat(*theirs, 'f', 1, 64)
	}
	if ours != nil && theirs != nil {
		c.Verdict = Differs
		if math.Abs(*ours-*theirs) <= tolerance {
			c.Verdict = OK
		}
	}
	return c
}

func ptr[T any](v T) *T { return &v }

// checkBusy compares the busy time that hostd would record with the load's and
// nvidia-smi's.
func (m *measurement) checkBusy() []Check {
	wall := float64(m.untilUs-m.fromUs) / 1000
	var ours *float64
	note := ""
	switch b := m.meter.Devices[0].Busy; {
	case !m.device.Samples:
		note = "this device has no utilisation samples"
		if m.device.Parent != "" {
			note = "NVIDIA's library has no utilisation samples of MIG devices"
		}
	case !b.Seen:
		note = "no utilisation sample came"
	default:
		ours = ptr(float64(b.Ms()) / wall * 100)
		if b.Gap {
			note = "samples are missing in between"
		}
	}
	var out []Check
	if m.load != nil {
		c := Check{What: "busy, % of the time", By: byLoad, Tolerance: fmt.Sprintf("±%g points", busyTolerance), Note: note}
		stretches, err := m.load.result()
		if err != nil {
			c.Note = "the load failed: " + err.Error()
			c.Verdict = Unknown
			out = append(out, c)
		} else {
			c = compareNumbers(c, ours, ptr(float64(busyMs(stretches, m.fromUs, m.untilUs))/wall*100), busyTolerance)
			if c.Verdict == Differs && len(m.before.Processes) > 0 {
				c.Verdict, c.Note = Unknown, "other processes use this GPU too"
			}
			out = append(out, c)
		}
	}
	c := Check{What: "busy, % of the time", By: bySMI, Tolerance: fmt.Sprintf("±%g points", smiBusyTolerance), Note: note}
	theirs := mean(m.smi, func(s smiSample) *float64 {
		if s.at.UnixMicro() > int64(m.untilUs) {
			return nil // sampled after the load, for the energy check
		}
		return s.percent
	})
	return append(out, m.explainMissingSMI(compareNumbers(c, ours, theirs, smiBusyTolerance)))
}

// explainMissingSMI adds a note to a check that lacks nvidia-smi's value.
func (m *measurement) explainMissingSMI(c Check) Check {
	if c.Verdict == Unknown && c.Theirs == "" && c.Note == "" {
		switch {
		case m.smiErr != nil:
			c.Note = m.smiErr.Error()
		case m.device.Parent != "":
			c.Note = "nvidia-smi doesn't say it of MIG devices"
		}
	}
	return c
}

// checkEnergy compares the counter's growth with the power that nvidia-smi saw.
func (m *measurement) checkEnergy() Check {
	d := m.meter.Devices[0]
	var ours, theirs *float64
	note := ""
	switch {
	case !d.EnergySeen:
		note = "this device has no energy counter"
	case d.EnergyUnread:
		note = "the counter began anew meanwhile"
	default:
		ours = ptr(float64(d.EnergyMJ) / 1000)
	}
	tolerance := 0.0
	if watts := mean(m.smi, func(s smiSample) *float64 { return s.watts }); watts != nil {
		theirs = ptr(*watts * m.metered.Seconds())
		tolerance = *theirs * energyTolerance / 100
	}
	return m.explainMissingSMI(compareNumbers(Check{What: "energy, J", By: bySMI + "'s power over the time", Tolerance: fmt.Sprintf("±%g %%", energyTolerance), Note: note}, ours, theirs, tolerance))
}

func mib(v *uint64) *float64 {
	if v == nil {
		return nil
	}
	return ptr(float64(*v))
}

// checkMemoryUsed compares our reading of GPU memory under load with nvidia-smi's middle sample.
func (m *measurement) checkMemoryUsed() Check {
	var theirs *float64
	if len(m.smi) > 0 {
		theirs = m.smi[len(m.smi)/2].memoryMiB
	}
	return m.explainMissingSMI(compareNumbers(Check{What: "memory in use, MiB", By: bySMI, Tolerance: fmt.Sprintf("±%g", memoryTolerance)}, mib(m.during.MemoryUsedMiB), theirs, memoryTolerance))
}

// checkMemoryGrowth compares the growth of used memory with the load's allocation.
func (m *measurement) checkMemoryGrowth() Check {
	held := float64(m.load.bytes >> 20)
	c := Check{What: "memory that came with the load, MiB", By: byLoad, Theirs: fmt.Sprintf("%.1f and CUDA's own", held),
		Tolerance: fmt.Sprintf("up to %g more", contextMiB), Verdict: Unknown}
	if m.before.MemoryUsedMiB == nil || m.during.MemoryUsedMiB == nil {
		return c
	}
	grown := float64(*m.during.MemoryUsedMiB) - float64(*m.before.MemoryUsedMiB)
	c.Ours, c.Verdict = fmt.Sprintf("%.1f", grown), Differs
	switch {
	case grown >= held-1 && grown <= held+contextMiB:
		c.Verdict = OK
	case len(m.before.Processes) > 0:
		c.Verdict, c.Note = Unknown, "other processes use this GPU too"
	}
	return c
}

// checkProcesses compares the device's processes and the load's memory with nvidia-smi's
// figures.
func (m *measurement) checkProcesses() []Check {
	c := Check{What: "processes", By: bySMI, Verdict: Unknown}
	mine := Check{What: "the load's memory, MiB", By: bySMI, Tolerance: fmt.Sprintf("±%g", memoryTolerance), Verdict: Unknown}
	if m.during.Processes == nil {
		c.Note = "the driver doesn't say who uses the device"
		return []Check{c}
	}
	ours, theirs := []string{}, []string{}
	var ourMemory, theirMemory *float64
	for _, p := range m.during.Processes {
		ours = append(ours, fmt.Sprint(p.Pid))
		if p.Pid == m.load.pid {
			ourMemory = mib(p.MemoryMiB)
		}
	}
	for _, row := range m.smiApps {
		theirs = append(theirs, row[0])
		if row[0] == fmt.Sprint(m.load.pid) {
			theirMemory = number(row[1])
		}
	}
	c.Ours = formatList(ours)
	if m.appsErr != nil {
		c.Note = m.appsErr.Error()
	} else {
		c.Theirs, c.Verdict = formatList(theirs), Differs
		if sameSet(ours, theirs) {
			c.Verdict = OK
		}
	}
	there := Check{What: "the load is among the processes", Ours: "yes", By: byLoad, Theirs: fmt.Sprintf("process %d", m.load.pid), Verdict: OK}
	if !slices.Contains(ours, fmt.Sprint(m.load.pid)) {
		there.Ours, there.Verdict = "no", Differs
		if m.appsErr != nil || c.Verdict == OK {
			there.Verdict, there.Note = Unknown, "in a container the driver names processes by the host's ids, or none"
		}
	}
	return []Check{c, there, compareNumbers(mine, ourMemory, theirMemory, memoryTolerance)}
}

// checkAccounting compares the load's run time in NVIDIA's accounting with its actual
// lifetime.
func (k *kit) checkAccounting(ctx context.Context, m *measurement) Check {
	lived := time.Duration(m.untilUs-m.fromUs) * time.Microsecond
	c := Check{What: "the driver's account of the load, ms", By: byLoad, Verdict: Unknown,
		Tolerance: fmt.Sprintf("from %v to %v, ±%g", lived.Milliseconds(), (lived + m.load.ready.Sub(m.load.began)).Milliseconds(), accountTolerance)}
	a, err := k.client.Accounting(ctx, gpu.AccountingRequest{UUID: m.device.UUID, SinceUs: uint64(m.load.began.Add(-time.Second).UnixMicro())})
	switch {
	case err != nil:
		c.Verdict, c.Note = Differs, err.Error()
		return c
	case a.Enabled == nil:
		c.Note = "the device keeps no accounts"
		return c
	case !*a.Enabled:
		c.Note = "accounting is off; `nvidia-smi --accounting-mode=1` as root turns it on"
		return c
	case a.Processes == nil:
		c.Note = "the driver doesn't show its accounts"
		return c
	}
	c.Theirs = fmt.Sprint(lived.Milliseconds())
	for _, p := range a.Processes {
		if p.Pid != m.load.pid {
			continue
		}
		if p.TimeMs == nil {
			c.Note = "it says that the load still runs"
			return c
		}
		ms := float64(*p.TimeMs)
		c.Ours, c.Verdict = fmt.Sprint(*p.TimeMs), Differs
		if ms >= float64(lived.Milliseconds())-accountTolerance && ms <= float64((lived+m.load.ready.Sub(m.load.began)).Milliseconds())+accountTolerance {
			c.Verdict = OK
		}
		return c
	}
	c.Ours, c.Verdict = "none of this process", Differs
	if len(a.Processes) > 0 {
		c.Verdict, c.Note = Unknown, "there are others: in a container the driver names processes by the host's ids"
	}
	return c
}
