package doctor

import (
	"strings"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/owner"
)

// checkKept says what the machine's owner keeps of it.
func (e *examination) checkKept() {
	m, err := owner.ReadMachine(e.sys.Root)
	if err != nil {
		return // the checks of the kernel report a missing /proc or /sys
	}
	sell := &e.cfg.Sell
	reserved, err := sell.ReservedOn(m)
	switch {
	case err != nil:
		e.fail("sell", "correct it in "+e.opt.Config, "%v", err)
	case sell.MemoryMiB == 0 && !e.sys.exists(joinedNomadDir): // only `joule join` keeps a share unasked
		e.ok("sell", "you keep %s, besides what Nomad reserves; the sell block in %s keeps more", sell.Kept(m, 0), e.opt.Config)
	default:
		e.ok("sell", "you keep %s", sell.Kept(m, reserved.MemoryMiB))
	}
	e.reserved = reserved
}

// checkReserved warns where Nomad would place more than is sold.
func (e *examination) checkReserved(n *node) {
	has, want := n.ReservedResources, e.reserved
	if (e.cfg.Sell.MemoryMiB == 0 || has.Memory.MemoryMB >= want.MemoryMiB*99/100) && (want.Cores == "" || len(has.CPU.ReservedCPUCores) > strings.Count(want.Cores, ",")) {
		return
	}
	advice := "joule join"
	if !e.sys.exists(joinedNomadDir) {
		advice = "write " + strings.Join(strings.Fields(want.HCL()), " ") + " into the agent's client block, then restart the Nomad client"
	}
	e.warn("reserved", advice, "Nomad offers more of this machine than you sell, so tasks are refused or crowded")
}

func (e *examination) paused() bool { return e.running != nil && e.running.Pause.Paused }

// checkPauseAndSleep reports a pause, and a machine that hostd can't keep awake.
func (e *examination) checkPauseAndSleep(info *hostapi.HostInfo) {
	if info.Pause.Paused {
		e.report.Paused = info.Pause.Problem()
		e.ok("pause", "%s: it takes no work meanwhile", e.report.Paused)
	}
	if info.SleepFault != "" {
		e.warn("sleep", "switch automatic suspend off in the desktop's power settings, or: systemctl mask sleep.target",
			"the machine may go to sleep while paid tasks run, which can cost a fine: %s", info.SleepFault)
	}
}
