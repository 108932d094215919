package container

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/lanaddr"
)

const (
	everyNetwork = "*"              // in allow_networks
	fenceWait    = 10 * time.Second // for iptables, which waits for others' changes
)

// parseNetwork reads "192.168.1.0/24", or an address.
func parseNetwork(s string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(s); err == nil && a.Zone() == "" {
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(s)
	if err != nil {
		return p, fmt.Errorf("must be a network such as \"192.168.1.0/24\", or %q for all (got %q)", everyNetwork, s)
	}
	return p.Masked(), nil
}

// parsePort reads "192.168.1.7:9000".
func parsePort(s string) (_ netip.AddrPort, ok bool) {
	to, err := netip.ParseAddrPort(s)
	return to, err == nil && to.Port() != 0 && to.Addr().Zone() == ""
}

// A fence is the firewall of a group's network namespace. It blocks outgoing connections to
// this host, the host's networks, and any other non-public network that a supplier may
// have. Replies pass, so a task's own ports stay reachable. The rules live in the namespace
// and vanish with it. Tasks can't change them, since the host's user namespace owns the
// namespace.
type fence struct {
	closed []netip.Prefix
	open   []netip.Prefix   // exceptions to closed
	ports  []netip.AddrPort // exceptions for one TCP port
	dns    []netip.Addr     // open for DNS only
	noSMTP bool             // mail ports are closed, except in open and peers

	// Of the same customer's groups on this host:
	peers    []netip.Addr // open
	mappings []mapping
	past     []mapping // closed, as if nobody listened there
}

// fence builds a fence from the host's current addresses and DNS servers.
func (c *Isolation) fence() (*fence, error) {
	f := &fence{noSMTP: !c.OpenSMTP}
	for _, s := range lanaddr.NotPublic {
		f.closed = append(f.closed, netip.MustParsePrefix(s))
	}
	for _, s := range c.AllowNetworks {
		if port, ok := parsePort(s); ok {
			f.ports = append(f.ports, port)
			continue
		}
		p, err := parseNetwork(s)
		if err != nil {
			return nil, err
		}
		f.open = append(f.open, p)
	}
	own, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("list this host's addresses: %w", err)
	}
	for _, a := range own {
		// The whole network: with IPv6, a home's machines have public addresses.
		p, err := netip.ParsePrefix(a.String())
		if err != nil || p.Addr().IsLoopback() || slices.ContainsFunc(f.closed, func(q netip.Prefix) bool { return q.Bits() <= p.Bits() && q.Contains(p.Addr()) }) {
			continue
		}
		f.closed = append(f.closed, p.Masked())
	}
	for _, path := range machine.ResolvConfs { // this host's servers are its tasks' too
		dns, err := machine.ReadDNS(path)
		if err != nil {
			return nil, err
		}
		f.dns = append(f.dns, dns.Reachable()...)
	}
	return f, nil
}

// hostFingerprint returns a string that changes when the host's networks or DNS servers do.
func (f *fence) hostFingerprint() string { return fmt.Sprint(f.closed, f.dns) }

// rules returns the fence as input for iptables-restore or ip6tables-restore, which
// replaces the previous rules atomically.
func (f *fence) rules(v6 bool) string {
	reject := "icmp-admin-prohibited"
	if v6 {
		reject = "icmp6-adm-prohibited"
	}
	var b strings.Builder
	rule := func(format string, args ...any) { fmt.Fprintf(&b, "-A OUTPUT "+format+"\n", args...) }
	b.WriteString("*filter\n-F OUTPUT\n")
	rule("-o lo -j ACCEPT")
	// Untracked is how IPv6 finds its neighbours.
	rule("-m conntrack --ctstate RELATED,UNTRACKED -j ACCEPT")
	// Only replies, so that closing a network also ends existing connections to it.
	rule("-m conntrack --ctstate ESTABLISHED --ctdir REPLY -j ACCEPT")
	for _, a := range f.dns {
		if a.Is6() == v6 {
			rule("-d %s -p udp --dport 53 -j ACCEPT", a)
			rule("-d %s -p tcp --dport 53 -j ACCEPT", a)
		}
	}
	for _, p := range f.open {
		if p.Addr().Is6() == v6 {
			rule("-d %s -j ACCEPT", p)
		}
	}
	for _, to := range f.ports {
		if to.Addr().Is6() == v6 {
			rule("-d %s -p tcp --dport %d -j ACCEPT", to.Addr(), to.Port())
		}
	}
	for _, a := range f.peers {
		if a.Is6() == v6 {
			rule("-d %s -j ACCEPT", a)
		}
	}
	for _, m := range f.past {
		for _, to := range []netip.AddrPort{m.from, m.to} {
			if to.Addr().Is6() == v6 && !slices.Contains(f.peers, to.Addr()) {
				rule("-d %s -p tcp --dport %d -j REJECT --reject-with tcp-reset", to.Addr(), to.Port())
			}
		}
	}
	for _, p := range f.closed {
		if p.Addr().Is6() == v6 {
			rule("-d %s -j REJECT --reject-with %s", p, reject)
		}
	}
	if f.noSMTP {
		rule("-p tcp -m multiport --dports %s -j REJECT --reject-with tcp-reset", smtpPorts)
	}
	b.WriteString("COMMIT\n")
	return b.String()
}

// install applies the fence to the calling thread's network namespace.
func (f *fence) install(ctx context.Context) error {
	v6, err := usesIPv6()
	if err != nil {
		return err
	}
	if err := restore(ctx, "iptables-restore", f.rules(false)); err != nil || !v6 {
		return err
	}
	return restore(ctx, "ip6tables-restore", f.rules(true))
}

// mapChain has a namespace's mappings.
const mapChain = "JOULE-GROUPS"

// mapRules returns the port mappings as input for iptables-restore.
func (f *fence) mapRules(v6 bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*nat\n:%s - [0:0]\n", mapChain)
	for _, m := range f.mappings {
		if m.from.Addr().Is6() == v6 {
			for _, protocol := range []string{"tcp", "udp"} {
				fmt.Fprintf(&b, "-A %s -d %s -p %s --dport %d -j DNAT --to-destination %s\n", mapChain, m.from.Addr(), protocol, m.from.Port(), m.to)
			}
		}
	}
	b.WriteString("COMMIT\n")
	return b.String()
}

// setMappings replaces the port mappings of the calling thread's network namespace. With
// addJump it also makes sure that OUTPUT jumps to their chain.
func (f *fence) setMappings(ctx context.Context, v6, addJump bool) error {
	program := "iptables"
	if v6 {
		program = "ip6tables"
	}
	if err := restore(ctx, program+"-restore", f.mapRules(v6)); err != nil {
		return err
	}
	if !addJump || exec.CommandContext(ctx, program, "-w", "5", "-t", "nat", "-C", "OUTPUT", "-j", mapChain).Run() == nil {
		return nil
	}
	if out, err := exec.CommandContext(ctx, program, "-w", "5", "-t", "nat", "-I", "OUTPUT", "-j", mapChain).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(out))
	}
	return nil
}

func restore(ctx context.Context, program, rules string) error {
	ctx, cancel := context.WithTimeout(ctx, fenceWait)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, "-w", "5", "--noflush")
	cmd.Stdin = strings.NewReader(rules)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(out))
	}
	return nil
}

// usesIPv6 reports whether the calling thread's network namespace has an IPv6 address that
// isn't link-local. If not, it disables IPv6 there, which could reach only this host; that
// saves running ip6tables-restore.
func usesIPv6() (bool, error) {
	devices, err := net.Interfaces()
	if err != nil {
		return false, fmt.Errorf("list the group's network devices: %w", err)
	}
	var off []string
	for _, d := range devices {
		if d.Flags&net.FlagLoopback != 0 {
			continue
		}
		addrs, err := d.Addrs()
		if err != nil {
			return false, fmt.Errorf("list the addresses of the group's %s: %w", d.Name, err)
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is6() && !p.Addr().IsLinkLocalUnicast() {
				return true, nil
			}
		}
		off = append(off, filepath.Join("/proc/sys/net/ipv6/conf", d.Name, "disable_ipv6"))
	}
	for _, path := range off {
		// A kernel without IPv6 has no such file.
		if err := os.WriteFile(path, []byte("1"), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, fmt.Errorf("switch IPv6 off: %w", err)
		}
	}
	return false, nil
}

// fenceGroup fences the network namespace of a task's group, if it has one.
func (r *Runner) fenceGroup(ctx context.Context, container string, req *hostapi.StartRequest, t *oci.Task, f oci.Found) error {
	if !r.fenced(t) {
		return r.closeSMTP(ctx, t.NetworkPath)
	}
	if err := r.checkFence(t, f, req.Image != ""); err != nil {
		return err
	}
	g, err := r.groups.join(container, req)
	if err == nil {
		err = r.groups.install(ctx, g)
	}
	if err != nil {
		return fmt.Errorf("network: the group can't be kept from this host's own networks (isolation.allow_networks): %w", err)
	}
	r.groups.updatePeers(g)
	return nil
}

// closeSMTP closes the internet's mail ports to a group that may reach every network.
func (r *Runner) closeSMTP(ctx context.Context, namespace string) error {
	if namespace == "" || r.cfg.Isolation.OpenSMTP {
		return nil
	}
	f := &fence{noSMTP: true}
	for _, s := range slices.Concat(lanaddr.NotPublic, r.cfg.Isolation.AllowNetworks) {
		if p, err := parseNetwork(s); err == nil { // not everyNetwork
			f.open = append(f.open, p)
		}
	}
	if err := oci.InNetwork(namespace, func() error { return f.install(ctx) }); err != nil {
		return fmt.Errorf("network: the group can't be kept from sending mail (sell.smtp): %w", err)
	}
	return nil
}

func (r *Runner) fenced(t *oci.Task) bool {
	return t.NetworkPath != "" && !slices.Contains(r.cfg.Isolation.AllowNetworks, everyNetwork)
}

// checkFence refuses a task that could bypass the fence, because its packets don't come
// from the host's network stack or it may change the rules.
func (r *Runner) checkFence(t *oci.Task, f oci.Found, image bool) error {
	switch {
	case !r.fenced(t):
		return nil
	case f.OwnKernel:
		return fmt.Errorf("runtime: %s can't be kept from this host's own networks: a group with a network needs another runtime, or a host that opens them (isolation.allow_networks = [%q])", f.Name, everyNetwork)
	case image && r.mapsIDs(f):
		return nil // its capabilities don't count in the group's namespace
	}
	for _, c := range []string{"CAP_NET_ADMIN", "CAP_NET_RAW"} {
		if slices.Contains(t.Capabilities, c) {
			return fmt.Errorf("cap_add: without a user namespace, a task with %s can't be kept from this host's own networks (isolation.allow_networks)", c)
		}
	}
	return nil
}
