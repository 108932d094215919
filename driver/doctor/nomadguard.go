package doctor

import (
	"slices"

	"github.com/joulecloud/joule/driver/hostapi"
)

// checkNomadGuard reports whether the machine is protected from what jobs can make its Nomad client do.
func (e *examination) checkNomadGuard(info *hostapi.HostInfo) {
	const check = "protection"
	advice := "start the Nomad client through joule nomad-guard, on Linux 5.14 or later: docs/guides/supplier/manual-install.md"
	if e.sys.exists(joinedNomadDir) {
		advice = "joule join  # sets the Nomad client up again; it needs Linux 5.14 or later"
	}
	switch fault := info.NomadGuardFault; {
	case e.have && e.cfg.PlainProcesses:
	case info.NomadGuard:
		e.ok(check, "the Nomad client follows no task's links, and its memory and time are limited")
	case fault == "":
		e.warn(check, e.restartAdvice(info.Pid), "this hostd is too old to protect the machine from its Nomad client")
	case slices.Contains(info.Problems, fault):
		e.fail(check, advice, "%s", fault)
	default:
		e.warn(check, advice, "%s. It takes work anyway, since isolation.nomad_guard is \"off\"", fault)
	}
}
