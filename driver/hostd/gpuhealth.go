package hostd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
	"github.com/joulecloud/joule/internal/startcode"
)

// verdictsFile has the cards that are dead or occupied.
const verdictsFile = "gpu-verdicts.json"

// verdict judges a card. Sales, starts, the meter, a task's end and the doctor all follow it.
// A sound card must also pass its trial before it is sold, see addTrial.
func (g *gpus) verdict(d *gpu.Device) gpuwatch.Finding {
	found := g.findings.Of(d.UUID)
	if found.Verdict != gpuwatch.Dead && d.Fault != "" {
		return gpuwatch.Finding{Verdict: gpuwatch.Doubtful, Why: d.Fault}
	}
	return found
}

// death returns the reason for the end of a task that holds these cards, or "" if none is dead.
func (g *gpus) death(uuids []string) string {
	for _, uuid := range uuids {
		device, _ := g.stateOf(uuid)
		if found := g.verdict(&device); found.Verdict == gpuwatch.Dead {
			return startcode.Wrap(errors.New("stopped: "+forCustomer(&device, found)), found.Code).Error()
		}
	}
	return ""
}

// forCustomer describes a dead or occupied card without the advice for its supplier.
func forCustomer(d *gpu.Device, found gpuwatch.Finding) string {
	cause, _, _ := strings.Cut(found.Why, ": ")
	return aboutGPU(d, cause)
}

// unfitError refuses a card because of its verdict. Nomad learns of that a few seconds later, and then assigns other cards.
type unfitError string

func (e unfitError) Error() string { return string(e) }

// refuseWithheld returns an error if a card isn't for sale.
func (g *gpus) refuseWithheld(d *gpu.Device) error {
	why := g.withheld(d)
	switch {
	case why == "":
		return nil
	case g.excluded(d):
		return errors.New(why)
	}
	if found := g.verdict(d); found.Verdict != gpuwatch.Doubtful {
		return unfitError(forCustomer(d, found))
	}
	return unfitError(why)
}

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
	if found := g.verdict(d); found.Verdict != gpuwatch.Sound {
		return aboutGPU(d, found.Why)
	}
	return ""
}

func aboutGPU(d *gpu.Device, rest string) string {
	if d.Model == "" {
		return fmt.Sprintf("GPU %s %s", d.UUID, rest)
	}
	return fmt.Sprintf("GPU %s (%s) %s", d.UUID, d.Model, rest)
}

// faulty names the dead and doubtful cards that are meant to be sold.
func (g *gpus) faulty(devices []gpu.Device) (problems []string) {
	named := map[string]bool{} // a GPU comes before its slices, and stands for them
	for _, d := range devices {
		found := g.verdict(&d)
		isFaulty := found.Verdict == gpuwatch.Dead || found.Verdict == gpuwatch.Doubtful
		if isFaulty && !named[d.Parent] && !g.excluded(&d) {
			named[d.UUID] = true
			problems = append(problems, aboutGPU(&d, found.Why))
		}
	}
	return problems
}

// setupFaults names divided cards without parts, and configured UUIDs that match no
// device: a mistyped one would sell or keep the wrong card.
func (g *gpus) setupFaults(devices []gpu.Device) (problems []string) {
	for _, d := range devices {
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

// checkGPUFault tells a task's customer once that one of its GPUs is doubtful, and once that the owner shares one.
// The task runs on, since a fault may lie in memory that it doesn't use.
func (t *task) checkGPUFault() {
	for _, d := range t.d.gpus.devices() {
		found := t.d.gpus.verdict(&d)
		if found.Verdict == gpuwatch.Doubtful && slices.Contains(t.devices, d.UUID) && t.gpuTold.CompareAndSwap(false, true) {
			t.notify(hostapi.EventGPUFaulty.Text(". The supplier is told: " + aboutGPU(&d, found.Why)))
		}
	}
	track := t.gpu.Load()
	if track != nil && track.isShared.Load() && t.sharedTold.CompareAndSwap(false, true) {
		t.notify(hostapi.EventGPUShared.Text(". A new start gets a free card"))
	}
}
