package overview

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/internal/reliability"
	"github.com/joulecloud/joule/settlement/ledger"
)

// faultNews is how long an alert names a host's last fault.
const faultNews = time.Hour

// faultAlerts adds the hosts of a supplier, or with 0 of all, that lately failed a start or a challenge. A supplier's
// own hosts in quarantine have an alert for their state. Outages have theirs while the host is offline.
// It also adds the hosts whose declared country is refuted.
func (o *Overview) faultAlerts(ctx context.Context, a *alerts, of ledger.SupplierID) error {
	type failing struct {
		host     ledger.Host
		supplier string
		record   ledger.HostRecord
	}
	var hosts []failing
	var refuted []*joulev1.Alert
	err := o.eachHost(ctx, of, 0, nil, func(l *ledger.Ledger, h *host) bool {
		quarantined := h.record.Quarantine == ledger.Quarantined
		recent := between(h.record.FaultAt, o.now()) < faultNews && h.record.LastFault != "" && !h.record.WasOutage
		if !h.Retired && (quarantined && of == 0 || recent && !quarantined) {
			supplier, _ := l.SupplierByID(h.Supplier)
			hosts = append(hosts, failing{h.Host, supplier.Name, h.record})
		}
		if at := l.Location(h.ID); !h.Retired && at.WhyNotIn(at.Country) != "" {
			supplier, _ := l.SupplierByID(h.Supplier)
			refuted = append(refuted, alert("country_refuted", warning, &joulev1.Target{Kind: "host", Supplier: supplier.Name, Name: h.Name},
				fmt.Sprintf("%s isn't in %s as declared: %s.", h.Name, at.Country, phrase(at.WhyNotIn(at.Country))),
				"`joule host country` corrects the declaration. If the gateway's coordinates are wrong, an operator corrects them and adds --overrule."))
		}
		return true
	})
	fold(a, refuted, func(one *joulev1.Alert) *joulev1.Alert { return one }, func(all *joulev1.Alert) {
		all.Text = number(len(refuted)) + " hosts aren't in their declared countries: `joule host locations` lists them."
	})
	fold(a, hosts, func(f failing) *joulev1.Alert {
		state := "ranks lower"
		if f.record.Quarantine == ledger.Quarantined {
			state = "is quarantined"
		}
		return alert("host_failing", warning, &joulev1.Target{Kind: "host", Supplier: f.supplier, Name: f.host.Name},
			fmt.Sprintf("%s %s: %s.", f.host.Name, state, phrase(f.record.LastFault)),
			"Tasks go to other hosts automatically. `joule doctor` on the machine checks it, and `joule market --supplier "+f.supplier+"` shows its rank.")
	}, func(all *joulev1.Alert) {
		all.Text = fmt.Sprintf("%s hosts have lately failed tasks or challenges: %s.", number(len(hosts)), namesOf(hosts, func(f failing) string { return f.host.Name }))
	})
	return err
}

func (h *host) quarantineCondition() *joulev1.Condition {
	trial := moment(ledger.Time(reliability.TrialAt(&h.record).UnixMilli()))
	why := "it kept failing; the last time, " + phrase(h.record.LastFault)
	if h.record.LastFault == "" {
		why = "another host of its supplier was, and it has passed no test task yet"
	}
	return condition(critical, "quarantined", "it is quarantined, because "+why,
		"Run `joule doctor` on the machine. At "+trial+" it gets a test task, and takes work again if that runs.")
}

// brokenHostAlerts adds the hosts that have failed a start by their own word. That needs no proof, since it changes no rank.
func brokenHostAlerts(a *alerts, broken map[string]string) {
	hosts := slices.Sorted(maps.Keys(broken))
	fold(a, hosts, func(host string) *joulev1.Alert {
		return alert("host_cant_start", warning, &joulev1.Target{Kind: "capacity", Name: host}, phrase(host)+" fails to start tasks: "+phrase(broken[host])+".",
			"Its tasks wait for other hosts. `joule doctor` on the machine checks it.")
	}, func(all *joulev1.Alert) {
		all.Text = number(len(hosts)) + " hosts fail to start tasks: " + phrase(few(hosts)) + "."
	})
}

// cardAlerts adds a customer's jobs that were stopped for crashing cards.
func (o *Overview) cardAlerts(a *alerts, c ledger.Customer) {
	if o.src.CardKillers == nil {
		return
	}
	for _, killer := range o.src.CardKillers(c.Namespace) {
		a.add("job_crashes_gpus", warning, &joulev1.Target{Kind: "job", Customer: c.Name, Name: killer.Job.ID},
			phrase(killer.Job.ID)+" was stopped: "+killer.Why+".", "Its program may be the cause. Check its output, then deploy it again, or use `joule retry` for a run.")
	}
}
