package gpukit

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/machine"
)

const bySMI = "nvidia-smi"

// checkInventory compares the probe's list of GPUs with nvidia-smi's.
func (k *kit) checkInventory(ctx context.Context) {
	var ours []string
	for _, d := range k.inv.Devices {
		ours = append(ours, d.UUID)
	}
	theirs, err := k.smi.list(ctx)
	c := Check{What: "GPUs and MIG devices", Ours: formatList(ours), Theirs: formatList(theirs), By: bySMI, Verdict: Differs}
	switch {
	case err != nil:
		c.Theirs, c.Verdict, c.Note = "", Unknown, err.Error()
	case sameSet(ours, theirs):
		c.Verdict = OK
	}
	k.report.add(c)
	for _, p := range k.inv.Problems {
		k.report.add(Check{What: "a GPU can't be asked", Ours: p, Verdict: Differs, Note: "nvidia-smi -q and the kernel's log (dmesg, NVRM) say more"})
	}
	if err != nil {
		return
	}
	rows, err := k.smi.query(ctx, "gpu", "", "uuid", "index", "name", "memory.total", "driver_version", "accounting.mode", "persistence_mode")
	if err != nil {
		k.report.add(Check{What: "what the GPUs are", By: bySMI, Verdict: Unknown, Note: err.Error()})
		return
	}
	mig := map[string]string{} // older ones don't know the field
	if modes, err := k.smi.query(ctx, "gpu", "", "uuid", "mig.mode.current"); err == nil {
		for _, r := range modes {
			mig[r[0]] = r[1]
		}
	}
	for _, r := range rows {
		i := slices.IndexFunc(k.inv.Devices, func(d gpu.Device) bool { return d.UUID == r[0] })
		if i < 0 {
			continue // the list differs
		}
		d := &k.inv.Devices[i]
		k.report.Machine.Persistence = r[6]
		memory := ""
		if d.MemoryMiB != nil {
			memory = fmt.Sprint(*d.MemoryMiB)
		}
		for _, c := range []Check{
			{What: "index", Ours: fmt.Sprint(d.Index), Theirs: r[1]},
			{What: "model", Ours: d.Model, Theirs: r[2]},
			{What: "memory in all, MiB", Ours: memory, Theirs: r[3]},
			{What: "driver", Ours: k.inv.DriverVersion, Theirs: r[4]},
			{What: "accounting mode", Ours: formatMode(d.Accounting), Theirs: r[5]},
			{What: "MIG mode", Ours: formatMode(d.MIG), Theirs: mig[r[0]]},
		} {
			c.GPU, c.By = d.UUID, bySMI
			k.report.add(compareText(c))
		}
	}
}

// compareText sets c's verdict by comparing its two texts. Two empty values agree: a GPU
// without MIG has no MIG mode.
func compareText(c Check) Check {
	c.Verdict = Differs
	if c.Ours == c.Theirs {
		c.Verdict = OK
		if c.Ours == "" {
			c.Ours, c.Theirs = "none", "none"
		}
	}
	return c
}

// formatMode formats an on/off setting as nvidia-smi does.
func formatMode(on *bool) string {
	switch {
	case on == nil:
		return ""
	case *on:
		return "Enabled"
	}
	return "Disabled"
}

func formatList(uuids []string) string {
	if len(uuids) == 0 {
		return "none"
	}
	return strings.Join(uuids, ", ")
}

func sameSet(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

const (
	// restartMax is how long hostd keeps using its last list of GPUs.
	restartMax  = time.Minute
	restartSlow = 5 * time.Second
	// readingMax is how long hostd waits for a task's last reading.
	readingMax    = 500 * time.Millisecond
	timedReadings = 20
)

// checkRestarts kills the probe twice and times its replacement, then measures the latency
// of readings.
func (k *kit) checkRestarts(ctx context.Context) {
	for range 2 {
		pids := children(k.cfg.Probe)
		c := Check{What: "another probe answers after one was killed", Tolerance: "within " + restartMax.String(), Verdict: Unknown}
		if len(pids) != 1 {
			c.Note = fmt.Sprintf("%d probes were found, not one", len(pids))
			k.report.add(c)
			return
		}
		began := time.Now()
		if err := syscall.Kill(pids[0], syscall.SIGKILL); err != nil {
			c.Note = err.Error()
			k.report.add(c)
			return
		}
		_, err := k.awaitNewProbe(ctx, pids[0])
		took := time.Since(began)
		c.Ours, c.Verdict = "after "+rounded(took), OK
		if err != nil || took > restartMax {
			c.Verdict = Differs
		}
		if took > restartSlow {
			c.Note = "without persistence mode (nvidia-persistenced) the driver initialises every GPU anew"
		}
		if err != nil {
			c.Ours, c.Note = "none", err.Error()
		}
		k.report.add(c)
	}
	var queries []gpu.Query
	for _, d := range k.inv.Devices {
		queries = append(queries, gpu.Query{UUID: d.UUID})
	}
	var slowest time.Duration
	for range timedReadings {
		began := time.Now()
		if _, err := k.client.Read(ctx, queries); err != nil {
			k.report.add(Check{What: "readings", Verdict: Differs, Note: err.Error()})
			return
		}
		slowest = max(slowest, time.Since(began))
	}
	c := Check{What: fmt.Sprintf("slowest of %d readings of all GPUs", timedReadings), Ours: rounded(slowest), Tolerance: "at most " + readingMax.String(), Verdict: OK}
	if slowest > readingMax {
		c.Verdict = Differs
	}
	k.report.add(c)
}

// awaitNewProbe waits until the killed probe is gone and a new one answers.
func (k *kit) awaitNewProbe(ctx context.Context, killed int) (*gpu.Inventory, error) {
	for slices.Contains(children(k.cfg.Probe), killed) && machine.Sleep(ctx, time.Millisecond) {
	}
	return k.awaitInventory(ctx)
}

func rounded(d time.Duration) string { return d.Round(100 * time.Microsecond).String() }
