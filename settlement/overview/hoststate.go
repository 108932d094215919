package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/internal/hostneeds"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// silentAfter is five missed heartbeats.
const silentAfter = 5 * time.Second

// hostState is the first reason why a host gets no work, or that it does.
type hostState int

const (
	hostWorks hostState = iota
	hostReady
	hostSilent
	hostUnheard // this server has only just started
	hostNoOffer
	hostQuarantined
	hostSuspended
	hostStakeShort
	hostNotInNomad
	hostUnhealthy
	hostDrained
	hostPaused
	hostRetired
	hostStates // how many there are
)

// hostWords has each state's severity, its alert's code, and what one or many hosts in it do.
var hostWords = [hostStates]struct {
	severity        joulev1.Severity
	code, one, many string
}{
	hostWorks:       {good, "", "works", "work"},
	hostReady:       {idle, "", "waits for work", "wait for work"},
	hostSilent:      {critical, "host_silent", "is offline", "are offline"},
	hostUnheard:     {idle, "", "hasn't connected yet", "haven't connected yet"},
	hostNoOffer:     {warning, "host_no_offer", "has no prices", "have no prices"},
	hostQuarantined: {critical, "host_quarantined", "is quarantined", "are quarantined"},
	hostSuspended:   {critical, "", "is suspended", "are suspended"}, // the alert is about the supplier
	hostStakeShort:  {critical, "", "lacks stake", "lack stake"},     // the alert is about the stake
	hostNotInNomad:  {critical, "host_not_in_nomad", "is unreachable for Nomad", "are unreachable for Nomad"},
	hostUnhealthy:   {critical, "host_unhealthy", "has a fault", "have a fault"},
	hostDrained:     {idle, "", "is drained", "are drained"},
	hostPaused:      {idle, "", "is paused", "are paused"},
	hostRetired:     {idle, "", "is retired", "are retired"},
}

// host is a host as the ledger, this server's sessions and Nomad know it.
type host struct {
	ledger.Host
	record ledger.HostRecord
	state  hostState
	silent time.Duration
	heard  bool        // since this server started
	node   *nomad.Node // nil: Nomad doesn't say

	strictNomad bool // Nomad refuses new nodes
}

// eachHost judges the hosts above an id, of one supplier or with 0 of all, until visit returns
// false. nodes is nil if Nomad's are unknown. visit may not keep its argument.
func (o *Overview) eachHost(ctx context.Context, of ledger.SupplierID, after ledger.HostID, nodes map[string]*nomad.Node, visit func(*ledger.Ledger, *host) bool) error {
	h := host{strictNomad: o.isNomadStrict()}
	now := o.src.Now()
	return o.scan(ctx, func(l *ledger.Ledger) bool {
		if after >= l.HostCount() {
			return false
		}
		after++
		h.Host, _ = l.HostByID(after)
		if of != 0 && h.Supplier != of {
			return true
		}
		h.silent, h.heard = o.src.Heard(uint32(h.ID))
		h.record, _ = l.HostRecord(h.ID)
		h.node = nodes[h.Name]
		h.state = h.judge(l, nodes != nil, now)
		return visit(l, &h)
	})
}

func (o *Overview) isNomadStrict() bool {
	if o.src.TenantAlerts == nil {
		return false
	}
	return slices.ContainsFunc(o.src.TenantAlerts(), func(a *joulev1.Alert) bool { return a.Code == hostneeds.StrictIntroduction })
}

// knownNodes waits for Nomad's nodes; nil if they don't come.
func (o *Overview) knownNodes(ctx context.Context) map[string]*nomad.Node {
	if nodes, err := o.askNodes()(ctx); err == nil {
		return nodes
	}
	return nil
}

func (h *host) judge(l *ledger.Ledger, nodesKnown bool, now time.Time) hostState {
	switch {
	case h.Retired:
		return hostRetired
	case l.Suspended(h.Supplier):
		return hostSuspended
	case h.paused(now):
		return hostPaused
	case h.silent >= silentAfter:
		return hostSilent
	case !h.HasOffer:
		return hostNoOffer
	case h.record.Quarantine == ledger.Quarantined:
		return hostQuarantined
	case l.Refused(h.ID) != "":
		return hostStakeShort
	case !h.heard:
		return hostUnheard
	case nodesKnown && (h.node == nil || h.node.Down):
		return hostNotInNomad
	case h.node != nil && h.node.Fault != "":
		return hostUnhealthy
	case h.node != nil && !h.node.Open:
		return hostDrained
	case h.OpenLeases == 0:
		return hostReady
	}
	return hostWorks
}

func (h *host) condition(supplier string) *joulev1.Condition {
	severity, goOn := hostWords[h.state].severity, some(h.OpenLeases, "task keeps running", "tasks keep running")
	switch h.state {
	case hostWorks:
		return condition(severity, "works", count(h.OpenLeases, "task", "tasks"), "")
	case hostSilent:
		detail := "last seen " + durations.Rough(h.silent) + " ago"
		if !h.heard {
			detail = "not seen since this server started " + durations.Rough(h.silent) + " ago"
		}
		return condition(severity, "silent", detail,
			"Check that the machine is on and online, then run `joule doctor` on it. If it is permanently gone: `joule host retire "+h.Name+" --yes`.")
	case hostUnheard:
		return condition(severity, "not heard yet", "this server has just started", "")
	case hostNoOffer:
		return condition(severity, "no offer", "it has no prices", "Set its prices, in dollars an hour: `joule offer set "+h.Name+" --cpu USD --memory USD`.")
	case hostQuarantined:
		return h.quarantineCondition()
	case hostSuspended:
		return condition(severity, "suspended", "an operator has suspended its supplier", suspensionAdvice(supplier))
	case hostStakeShort:
		return condition(severity, "stake short", join("; ", "the stake covers no further task", goOn), stakeAdvice(supplier))
	case hostNotInNomad:
		if h.strictNomad {
			return condition(severity, hostneeds.RefusedByNomad, "Nomad can't reach it, and refuses new nodes because its client_introduction is strict",
				"Ask the operator to set `client_introduction { enforcement = \"warn\" }` on Nomad's servers.")
		}
		return condition(severity, "not connected", "Nomad, which places the tasks, can't reach it",
			"Check that the service `nomad` or `joule-nomad-client` runs on the machine, then run `joule doctor` on it.")
	case hostUnhealthy:
		fault := phrase(h.node.Fault)
		summary, advice := nameFault(fault)
		return condition(severity, summary, join("; ", fault, goOn), advice)
	case hostDrained:
		if h.node.Aside {
			return condition(severity, "comes back", "it was offline, and gets work again soon", "")
		}
		return condition(severity, "drained", cmp.Or(goOn, "it takes no new work"), fmt.Sprintf("To take work again: `joule host drain %s --cancel`.", h.Name))
	case hostPaused:
		return h.pauseCondition()
	case hostRetired:
		return condition(severity, "retired", goOn, "")
	}
	return condition(severity, "waits for work", "", "")
}

// nameFault recognises the common faults in the driver's health text.
func nameFault(fault string) (summary, advice string) {
	const doctor = "Run `joule doctor` on the machine: it says what to do."
	switch {
	case strings.Contains(fault, " is full"):
		return "disk full", "Free up space on its disk. It then takes work again automatically."
	case strings.Contains(fault, "clock"):
		return "clock is off", doctor
	case strings.Contains(fault, "GPU"):
		return "GPU fault", doctor
	}
	return "has a fault", doctor
}

func stakeAdvice(supplier string) string {
	return "Add stake from your earnings with `joule stake add " + supplier + " AMOUNT`, or buy some from the operator."
}
