package notary

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// What can be in trouble.
const (
	troubleIndex   = "index"
	troubleBehind  = "backlog"
	troubleServers = "servers"
	troubleHistory = "former policies"
	troubleWitness = "witness " // and its URL
)

// alertAfter is how long trouble lasts before it is logged and shown.
const alertAfter = 2 * time.Minute

type trouble struct {
	since  time.Time
	err    error
	logged bool
}

// report notes the outcome of an attempt; nil ends the trouble.
func (n *Notary) report(ctx context.Context, what string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil || ctx.Err() != nil {
		delete(n.troubles, what)
		return
	}
	t, known := n.troubles[what]
	if !known {
		t.since = time.Now()
	}
	t.err = err
	if !t.logged && (what == troubleIndex || time.Since(t.since) >= alertAfter) {
		t.logged = true
		n.cfg.Log.LogAttrs(ctx, slog.LevelError, "receipts are held up", slog.String("by", what), slog.Any("error", err))
	}
	n.troubles[what] = t
}

// Alerts names what has held receipts up for some time. It asks nobody.
func (n *Notary) Alerts() []*joulev1.Alert { return n.alerts(alertAfter) }

func (n *Notary) alerts(after time.Duration) (alerts []*joulev1.Alert) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, what := range slices.Sorted(maps.Keys(n.troubles)) {
		t := n.troubles[what]
		if time.Since(t.since) < after {
			continue
		}
		alert := &joulev1.Alert{Code: "receipts_delayed", Severity: joulev1.Severity_SEVERITY_WARNING, Target: &joulev1.Target{Kind: "servers"},
			Text:   fmt.Sprintf("Server %s hands out no new receipts: %v.", n.cfg.Name, t.err),
			Advice: "Settlement goes on. Receipts need a majority of upgraded servers, and each catches up when its load allows."}
		if what == troubleHistory {
			alert.Text = fmt.Sprintf("Server %s can't hand out the keys of older receipts: %v.", n.cfg.Name, t.err)
			alert.Advice = "New receipts aren't affected. Copy the file from a backup again, or remove it."
		}
		if strings.HasPrefix(what, troubleWitness) {
			alert.Code, alert.Text = "witness_refuses", fmt.Sprintf("The %s doesn't cosign: %v.", what, t.err)
			alert.Advice = "Settlement goes on. Clients whose policy requires this witness refuse new receipts."
		}
		alerts = append(alerts, alert)
	}
	return alerts
}
