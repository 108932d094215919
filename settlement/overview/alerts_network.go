package overview

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

const (
	serversApartMax = 200 * time.Millisecond // docs/internals/servers.md has the same
	slowHostAfter   = 30 * time.Second       // a host also asks for a long slot lease while hostd restarts
)

// farServerAlert warns of a server that is too far from this one.
func (o *Overview) farServerAlert(a *alerts, p *cluster.Peer) {
	if p.RoundTrip <= serversApartMax {
		return
	}
	a.add("server_far", warning, about("servers"), "A round trip from "+o.src.Server+" to "+cmp.Or(p.Name, p.Address)+" takes "+
		p.RoundTrip.Round(10*time.Millisecond).String()+", so commands and failovers are slow.",
		"Keep the servers within "+serversApartMax.String()+" of each other.")
}

// slowHostAlerts warns of the hosts that keep asking for long slot leases.
func (o *Overview) slowHostAlerts(a *alerts) {
	now, terms := o.src.Now(), map[ledger.HostID]time.Duration{}
	for _, h := range o.src.Witness.Reports() {
		if !h.LongSince.IsZero() && now.Sub(h.LongSince) > slowHostAfter && !h.Silent(now) && !h.Ended {
			terms[h.Host] = h.Term
		}
	}
	var hosts []ledger.Host
	_ = o.src.Node.ReadHere(func(l *ledger.Ledger) { // an unread ledger has an alert of its own
		for _, id := range slices.Sorted(maps.Keys(terms)) {
			host, _ := l.HostByID(id)
			hosts = append(hosts, host)
		}
	})
	fold(a, hosts, func(h ledger.Host) *joulev1.Alert {
		return alert("host_slow", warning, &joulev1.Target{Kind: "host", Name: h.Name},
			"A failover from "+h.Name+" takes over "+durations.Rough(terms[h.ID])+": its network is slow or loses packets, or it is overloaded.",
			"Ask its supplier to check the line, the load and hostd's min_slot_lease. Round trips of up to 400ms to the servers are supported.")
	}, func(all *joulev1.Alert) {
		all.Target = about("capacity")
		all.Text = "Failovers from " + number(len(hosts)) + " hosts take over " + durations.Rough(witness.TermLong) + ": " + namesOf(hosts, func(h ledger.Host) string { return h.Name }) + "."
	})
}
