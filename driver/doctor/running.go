package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/gpuwatch"
)

// checkRunning asks the running hostd for its status, and reports its problems.
func checkRunning(ctx context.Context, e *examination) {
	ctx, cancel := context.WithTimeout(ctx, e.opt.Timeout)
	defer cancel()
	info, err := hostapi.NewClient(e.sys.path(e.cfg.Socket)).Host(ctx)
	switch {
	case errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ECONNREFUSED):
		e.fail("running", e.startAdvice(), "no: nobody listens on %s", e.cfg.Socket)
		return
	case err != nil:
		e.fail("running", e.restartAdvice(0), "it doesn't answer on %s: %s", e.cfg.Socket, oneLine(err))
		return
	case info.ProtocolVersion != hostapi.Version:
		e.fail("running", e.restartAdvice(info.Pid)+"  # once the older one is upgraded", "it speaks protocol %d, this program %d", info.ProtocolVersion, hostapi.Version)
		return
	}
	e.running = info
	found := fmt.Sprintf("version %s, process %d, %d tasks, %d records to send", info.Version, info.Pid, info.Tasks, info.SpoolRecords)
	if info.Version != e.sys.Version {
		e.warn("running", e.restartAdvice(info.Pid)+"  # its tasks run on", "%s; this program is version %s", found, e.sys.Version)
	} else {
		e.ok("running", "%s", found)
	}
	e.reportProblems(info)
	e.checkNomadGuard(info)
	e.checkPauseAndSleep(info)
	e.checkReceipts(info)
	if info.ImagesFault != "" && !e.alreadyReported(info.ImagesFault) {
		e.fail("images", seeAbove+"about the disk; tasks without an image run on", "%s", info.ImagesFault)
	}
	if iso := info.Isolation; iso.Fault != "" {
		e.warn("isolation", "a kernel from Linux 5.19 on and a runtime that can make user namespaces; until then jobs see driver.joule.isolation = "+iso.Tier(),
			"%s: tasks have no user namespace: %s", iso.Tier(), iso.Fault)
	} else {
		e.ok("isolation", "%s", iso.Tier())
	}
	if info.NetworkFault != "" {
		e.fail("network", "let this machine's firewall forward traffic from Nomad's bridge, and the replies; this finding clears when a task's network works, or after 10 minutes without such a task",
			"tasks are cut off, and are stopped for it: %s", info.NetworkFault)
	}
	e.checkBucket(info)
	e.checkSessions(info)
	e.checkRelays(info)
}

// checkBucket warns if the bucket for volumes has a private address that the supplier hasn't allowed.
func (e *examination) checkBucket(info *hostapi.HostInfo) {
	if info.RefusedBucket == "" {
		return
	}
	e.warn("volumes", fmt.Sprintf("to allow it, add %.260q to artifact_hosts in %s, then: %s", info.RefusedBucket, e.opt.Config, e.restartAdvice(info.Pid)),
		"this host gets no tasks with volumes, Python functions or detached runs with files: the cluster's bucket has a private address")
}

// checkRelays checks that users can reach this host's services.
func (e *examination) checkRelays(info *hostapi.HostInfo) {
	connections := 0
	for _, r := range info.Relays {
		connections += r.Streams
	}
	switch fault := info.UsersFault; {
	case fault == "" && len(info.Relays) > 0:
		e.ok("users", "gateways are connected, %d user connections", connections)
	case fault == "":
	case len(info.Relays) > 0 && len(info.Relays[0].Gateways) > 0:
		e.warn("users", "allow outbound connections to those addresses, or ask the operator", "no user reaches its services: %s", fault)
	case len(info.Relays) > 0:
		e.warn("users", "the operator runs a joule gateway; nothing is to be done here", "no user reaches its services: %s", fault)
	case e.hasUnit():
		e.warn("users", "systemctl restart joule-relay", "no user reaches its services: %s", fault)
	default:
		e.warn("users", "hostd starts one within seconds; see "+e.cfg.DataDir+"/relay.log if it doesn't", "no user reaches its services: %s", fault)
	}
}

// reportProblems adds the problems that hostd reports to Nomad, except those found here
// already.
func (e *examination) reportProblems(info *hostapi.HostInfo) {
	for _, p := range info.Problems {
		switch {
		case p == info.Pause.Problem(), p == info.NomadGuardFault:
		case e.alreadyReported(p), strings.HasPrefix(p, "settlement doesn't hear this host"): // see checkSessions
		case strings.HasSuffix(p, "it has no offer"), strings.HasSuffix(p, "it is not enrolled"):
			e.fail("problems", seeAbove+"about the servers", "%s", p)
		case strings.HasSuffix(p, "it is retired"):
			e.fail("problems", "retirement is permanent: enrol this machine under another name, with a new key", "%s", p)
		default:
			problem, advice := p, untilSolved
			for _, mark := range []string{": put the clock right", ": see joule "} {
				if at := strings.Index(p, mark); at >= 0 {
					problem, advice = p[:at], p[at+2:]
				}
			}
			e.fail("problems", advice, "%s", problem)
		}
	}
	if info.GPU == nil || e.cfg.Sell.GPUs != nil && len(e.cfg.Sell.GPUs) == 0 {
		return
	}
	for _, d := range info.GPU.Devices {
		if d.Verdict == string(gpuwatch.Occupied) {
			problem, advice, _ := strings.Cut(d.Withheld, ": ")
			e.add(Warn, "GPUs", advice, "%s", problem)
		}
	}
	status := Warn // tasks without a GPU run
	if !slices.ContainsFunc(info.GPU.Devices, func(d hostapi.GPUDevice) bool { return d.Withheld == "" }) {
		status = Fail
	}
	for _, p := range info.GPU.Problems {
		if !e.alreadyReported(p) && !slices.Contains(info.Problems, p) {
			problem, advice := gpuAdvice(p)
			e.add(status, "GPUs", advice, "%s", problem)
		}
	}
}

// untilSolved is the advice for a problem without a known remedy.
const untilSolved = "until it is solved the host takes no tasks"

// alreadyReported reports whether problem contains the text of a fault that was reported
// already.
func (e *examination) alreadyReported(problem string) bool {
	for _, f := range e.faults {
		if strings.Contains(problem, f.Problem) {
			return true
		}
	}
	return false
}

// gpuAdvice splits hostd's message about a GPU into problem and advice, and supplies advice
// if the message has none.
func gpuAdvice(p string) (problem, advice string) {
	for _, mark := range []string{": reboot", ": run ", ": set ", ": reset it", ": replace it"} {
		if at := strings.Index(p, mark); at >= 0 {
			return p[:at], p[at+2:]
		}
	}
	switch {
	case strings.Contains(p, "mismatch"):
		return p, "reboot: NVIDIA's driver was upgraded, and the old one is still loaded"
	case strings.Contains(p, "lost"):
		return p, "reboot; if it happens again, check the card's power and slot"
	}
	return p, "nvidia-smi  # shows the NVIDIA driver's view"
}

func connected(info *hostapi.HostInfo) bool {
	return slices.ContainsFunc(info.Servers, func(s hostapi.ServerInfo) bool { return s.Connected })
}

// checkSessions checks that hostd has a session with every server.
func (e *examination) checkSessions(info *hostapi.HostInfo) {
	var faults []string
	for _, s := range info.Servers {
		if !s.Connected {
			faults = append(faults, s.URL+": "+s.Error)
		}
	}
	sessions := len(info.Servers) - len(faults)
	if at := slices.IndexFunc(faults, func(f string) bool { return strings.Contains(f, "another machine speaks as host") }); at >= 0 {
		_, advice, _ := strings.Cut(faults[at], e.cfg.Host+": ")
		e.fail("sessions", advice, "another machine speaks as host %s", e.cfg.Host)
		return
	}
	switch {
	case sessions == 0:
		e.fail("sessions", seeAbove+"about the servers", "connected to none of %d servers: %s", len(info.Servers), strings.Join(faults, "; "))
	case len(faults) > 0:
		e.warn("sessions", seeAbove+"about the servers", "connected to %d of %d servers: %s", sessions, len(info.Servers), strings.Join(faults, "; "))
	default:
		e.ok("sessions", "connected to every server")
	}
}

// unitConfig is the configuration that the package's unit runs hostd with.
const unitConfig = "/etc/joule/hostd.hcl"

// hasUnit reports whether systemd runs hostd here.
func (e *examination) hasUnit() bool {
	return e.configFile() == unitConfig && e.sys.exists("/run/systemd/system") && e.sys.exists("/usr/lib/systemd/system/joule-hostd.service")
}

// startAdvice returns the command that starts hostd on this machine.
func (e *examination) startAdvice() string {
	if e.hasUnit() {
		return "systemctl enable --now joule-hostd"
	}
	return "joule hostd -config " + e.configFile() + "  # or leave it to the plugin: the Nomad client starts it"
}

// restartAdvice returns how to restart hostd, which leaves its tasks running. pid is 0 if
// unknown.
func (e *examination) restartAdvice(pid int) string {
	switch {
	case e.hasUnit():
		return "systemctl restart joule-hostd"
	case pid > 0:
		return fmt.Sprintf("kill %d && %s", pid, e.startAdvice())
	}
	return "stop the joule hostd process: the plugin restarts it"
}
