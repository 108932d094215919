package overview

import (
	"context"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// wakeGrace is how long a machine may stay off after its pause has ended.
const wakeGrace = 5 * time.Minute

// paused reports whether the owner has the machine, who may also switch it off. Silence with open
// leases stays an alert, since it can end in a fine.
func (h *host) paused(now time.Time) bool {
	if h.node == nil || h.node.Pause == nil {
		return false
	}
	until := h.node.Pause.Until
	return (until.IsZero() || now.Sub(until) < wakeGrace) && (h.silent < silentAfter || h.OpenLeases == 0)
}

func (h *host) pauseCondition() *joulev1.Condition {
	detail := "its owner is using the machine"
	if h.silent >= silentAfter {
		detail = "it is switched off or offline"
	}
	if until := h.node.Pause.Until; !until.IsZero() {
		layout := "15:04"
		if time.Until(until) > 25*time.Hour { // its monthly traffic is used up
			layout = "2 January"
		}
		return condition(idle, "paused until "+until.Format(layout), detail, "It then takes work again automatically.")
	}
	return condition(idle, "paused", detail, "To take work again, run `joule resume` on the machine.")
}

// Resting returns, by host name, why Nomad gives hosts no work. It is empty if Nomad doesn't answer.
func (o *Overview) Resting(ctx context.Context) map[string]string {
	reasons, nodes := map[string]string{}, o.knownNodes(ctx)
	if nodes == nil {
		return reasons
	}
	// The caller's own read reports a ledger that can't be read.
	_ = o.eachHost(ctx, 0, 0, nodes, func(_ *ledger.Ledger, h *host) bool {
		if h.state == hostNotInNomad {
			reasons[h.Name] = "Nomad can't reach it"
		}
		return true
	})
	for name, node := range nodes {
		switch {
		case node.Pause != nil:
			reasons[name] = "it is paused by its owner"
		case node.Fault != "":
			reasons[name] = phrase(node.Fault)
		case !node.Open:
			reasons[name] = "it is drained"
		}
	}
	return reasons
}
