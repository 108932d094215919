package netwatch

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/joulecloud/joule/driver/oci"
)

const (
	// The customer of a cut-off group is notified after notifyRounds, and its tasks are stopped
	// after stopRounds.
	notifyRounds = 3
	stopRounds   = 15
	// faultLasts is how long a fault is reported after its last task is gone. Nothing can be
	// probed then, and the supplier should still find out why tasks were stopped.
	faultLasts = 10 * time.Minute

	cutOff = "the host has cut off the task's network: "
)

// Fault returns why groups are cut off, or "" if none is known to be.
func (w *Watcher) Fault() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.faultAt) > faultLasts {
		return ""
	}
	return w.fault
}

// mustStop reports whether a task has been cut off for too long. A task with its own DNS
// servers is spared if its group has never reached the host's, since that may be the
// supplier's choice.
func (g *group) mustStop(t *task) bool {
	return g.cutRounds >= stopRounds && (t.DNS != nil || g.worked)
}

// probe detects groups that are cut off, whatever the cause: the host's DNS servers answer
// the host but not the group. It probes one group per round, or all while any is failing.
// The fields that it reads without mu are written only by Run's goroutine.
func (w *Watcher) probe(groups []*group, servers []netip.Addr) {
	w.mu.Lock()
	groups = slices.DeleteFunc(slices.Clone(groups), func(g *group) bool {
		return g.restoreErr == nil && g.cutRounds == 0 && (g.unprobed || !slices.ContainsFunc(servers, g.routes))
	})
	if len(groups) > 0 && !slices.ContainsFunc(groups, func(g *group) bool { return g.cutRounds > 0 || g.restoreErr != nil }) {
		groups = []*group{slices.MinFunc(groups, func(a, b *group) int { return a.probed.Compare(b.probed) })}
	}
	asked := make([][]netip.Addr, len(groups))
	for i, g := range groups {
		asked[i] = slices.DeleteFunc(slices.Clone(servers), func(s netip.Addr) bool { return g.unprobed || !g.routes(s) })
	}
	w.mu.Unlock()

	answerHost := sync.OnceValue(func() []netip.Addr {
		return slices.DeleteFunc(slices.Clone(servers), func(s netip.Addr) bool { return !w.answers(s) })
	})
	answered, why := make([]bool, len(groups)), make([]string, len(groups))
	var wg sync.WaitGroup
	for i, g := range groups {
		wg.Go(func() {
			err := oci.InNetwork(g.path, func() error {
				answered[i] = slices.ContainsFunc(asked[i], w.answers)
				return nil
			})
			if err == nil && !answered[i] {
				why[i] = whyCut(g, asked[i], answerHost())
			}
		})
	}
	wg.Wait()
	w.recordProbes(groups, answered, why)
}

// whyCut explains why none of asked has answered a group; "": the host isn't to blame.
func whyCut(g *group, asked, answerHost []netip.Addr) string {
	if g.restoreErr != nil {
		return fmt.Sprintf("the firewall has lost CNI's rules, which can't be put back (%v)", g.restoreErr)
	}
	for _, s := range asked {
		if slices.Contains(answerHost, s) {
			return fmt.Sprintf("DNS server %s answers the host, but not its tasks", s)
		}
	}
	return ""
}

func (w *Watcher) recordProbes(groups []*group, answered []bool, why []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Contains(answered, true) {
		w.fault = ""
	}
	for i, g := range groups {
		g.probed, g.worked = time.Now(), g.worked || answered[i]
		if why[i] == "" {
			if g.cutRounds >= notifyRounds && answered[i] {
				g.notify("The task's network works again")
			}
			g.cutRounds = 0
			continue
		}
		g.cutRounds, g.cutBy = g.cutRounds+1, why[i]
		if g.cutRounds >= notifyRounds {
			w.fault, w.faultAt = g.cutBy, time.Now()
		}
		if g.cutRounds == notifyRounds {
			w.cfg.Log().Error("a group's network is cut off", "network", g.path, "why", g.cutBy)
			g.notify("The host has cut off the task's network: " + g.cutBy + ". If that lasts for half a minute, tasks that depend on it are stopped and cost no more")
		}
	}
}

// answers says whether a DNS server can be reached from the calling thread's namespace. It
// asks for a name that servers answer by themselves, and any answer counts.
func (w *Watcher) answers(server netip.Addr) bool {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(server, 53)))
	if err != nil {
		return false
	}
	defer func() { _ = c.Close() }()
	if errors.Join(c.SetDeadline(time.Now().Add(w.probeWait)), (&dns.Conn{Conn: c}).WriteMsg(new(dns.Msg).SetQuestion("localhost.", dns.TypeA))) != nil {
		return false
	}
	_, err = c.Read(make([]byte, dns.MinMsgSize))
	return err == nil
}
