package netwatch

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
)

const restoredNotice = "The host's firewall was reloaded, which cut the task's network for a few seconds. Its rules are back; connections may have to be made again"

// A family is IPv4 or IPv6.
type family struct {
	v6                   bool
	iptables, forwarding string
}

var families = []family{{false, "iptables", "/proc/sys/net/ipv4/ip_forward"}, {true, "ip6tables", "/proc/sys/net/ipv6/conf/all/forwarding"}}

// restoreRules records CNI's rules for new groups, restores those that known groups have lost,
// and notifies these groups. It also switches IP forwarding back on if their tasks need it.
// Nomad runs CNI only when an allocation begins, so nothing else would.
func (w *Watcher) restoreRules(ctx context.Context, f family, groups []*group) {
	if !slices.ContainsFunc(groups, func(g *group) bool { return len(g.addrsOf(f)) > 0 }) {
		return
	}
	saved, err := run(ctx, "", f.iptables+"-save")
	if err != nil {
		w.cfg.Log().Debug("the host's firewall can't be read", "error", err)
		return
	}
	now := parseRuleset(saved)
	missing, hit, routed := w.compare(now, f, groups)
	if state, _ := os.ReadFile(f.forwarding); routed && string(state) == "0\n" { // as after sysctl --system
		w.cfg.Log().Warn("forwarding was switched off under running tasks, switching it on", "setting", f.forwarding, "error", os.WriteFile(f.forwarding, []byte("1"), 0))
	}
	if len(missing) == 0 {
		return
	}
	_, err = run(ctx, now.script(missing), f.iptables+"-restore", "-w", "5", "--noflush")
	w.cfg.Log().Warn("the firewall has lost rules of running tasks, putting them back", "groups", len(hit), "error", err)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range hit {
		if err != nil {
			g.restoreErr = err
		} else {
			g.notify(restoredNotice)
		}
	}
}

// compare returns the rules that are missing, whose they are, and whether any group has rules.
func (w *Watcher) compare(now *ruleset, f family, groups []*group) (missing []rule, hit []*group, routed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range groups {
		if len(g.tasks) == 0 {
			continue // it has just ended, and it may be CNI that removed its rules
		}
		if _, err := os.Stat(g.path); errors.Is(err, fs.ErrNotExist) {
			continue // the guard has failed its allocation, and released its network
		}
		for _, addr := range g.addrsOf(f) {
			if g.Rules[addr] == nil {
				g.Rules[addr] = now.rulesFor(addr)
				if g.Rules[addr] != nil {
					g.unsaved = true
				}
			}
			routed = routed || g.Rules[addr] != nil
			if lost := now.missing(g.Rules[addr]); len(lost) > 0 {
				missing, hit = append(missing, lost...), append(hit, g)
			}
		}
	}
	return missing, hit, routed
}
