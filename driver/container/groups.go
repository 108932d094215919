package container

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
)

// fenceRetry is when a fence is tried again that couldn't be changed.
const fenceRetry = 5 * time.Second

// A netGroup is a group of Nomad's with a network namespace of its own.
type netGroup struct {
	path     string // of the namespace
	customer string // Nomad's namespace, which is one customer's; "": not known
	ports    []hostapi.Port
	addrs    []netip.Addr
	tasks    map[string]bool // by container; guarded by netGroups.mu

	setting sync.Mutex // one at a time changes its fence; guards:
	before  bool       // an earlier hostd may have made mappings
	led     [2]bool    // packets come by its mappings, IPv4's and IPv6's

	host string // the host's part of its fence, as it was last set; guarded by netGroups.mu
}

// netGroups are those whose tasks run here. Each customer's reach the ports that the
// others publish, by the addresses that Nomad's services have; strangers' don't.
type netGroups struct {
	log   func() *slog.Logger
	fence func() (*fence, error) // this host's, without groups
	// formerDNS are the servers that a group was given earlier, by its path.
	formerDNS func(string) []netip.Addr

	mu   sync.Mutex
	all  map[string]*netGroup // by path
	past []*netGroup          // that ended lately: they may only restart
}

// pastMax bounds them.
const pastMax = 64

// mapping leads packets for a port of this host to the group that publishes it. They
// never see the host: once that group is gone, they lead nowhere.
type mapping struct{ from, to netip.AddrPort }

// join takes a task's group in. The group's own fence is still to be put up.
func (n *netGroups) join(container string, req *hostapi.StartRequest) (*netGroup, error) {
	addrs, err := addressesIn(req.NetworkPath)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	g := n.all[req.NetworkPath]
	if g == nil {
		g = &netGroup{path: req.NetworkPath, customer: req.Namespace, ports: req.Ports, tasks: map[string]bool{}}
		n.all[g.path] = g
	}
	g.addrs = addrs
	g.tasks[container] = true
	n.past = slices.DeleteFunc(n.past, func(o *netGroup) bool { return o.path == g.path })
	return g, nil
}

// leave forgets a task that has ended. Its group's ports are closed to others before
// anybody hears of the end: Nomad may give address and ports to a stranger then.
func (n *netGroups) leave(container string) {
	n.mu.Lock()
	var gone *netGroup
	for path, g := range n.all {
		if g.tasks[container] {
			if delete(g.tasks, container); len(g.tasks) == 0 {
				gone = g
				delete(n.all, path)
				if n.past = append(n.past, g); len(n.past) > pastMax {
					n.past = n.past[1:]
				}
			}
		}
	}
	n.mu.Unlock()
	if gone != nil {
		n.tellOthers(gone)
	}
}

// tellOthers has a customer's other groups know what a group that came or went publishes.
func (n *netGroups) tellOthers(g *netGroup) {
	if g.customer == "" || len(g.ports) == 0 {
		return
	}
	n.putUp(func(o *netGroup) bool { return o != g && o.customer == g.customer })
}

// followHost sets the fences again that were made for other addresses or DNS servers than the
// host has now.
func (n *netGroups) followHost() {
	f, err := n.fence()
	if err != nil {
		n.log().Warn("the host's network can't be looked at", "error", err)
		return
	}
	now := f.hostPart()
	n.putUp(func(g *netGroup) bool { return g.host != "" && g.host != now })
}

// putUp sets the fences of the groups that which picks, and returns once they are up.
func (n *netGroups) putUp(which func(*netGroup) bool) {
	n.mu.Lock()
	var picked []*netGroup
	for _, g := range n.all {
		if which(g) {
			picked = append(picked, g)
		}
	}
	n.mu.Unlock()
	var wg sync.WaitGroup
	for _, g := range picked {
		wg.Go(func() { n.setOrRetry(g) })
	}
	wg.Wait()
}

func (n *netGroups) setOrRetry(g *netGroup) {
	err := n.set(context.Background(), g)
	if err == nil || errors.Is(err, fs.ErrNotExist) { // Nomad has removed it
		return
	}
	n.log().Error("what a group reaches of its customer's others can't be changed, will try again", "network", g.path, "error", err)
	time.AfterFunc(fenceRetry, func() {
		n.mu.Lock()
		there := n.all[g.path] == g
		n.mu.Unlock()
		if there {
			n.setOrRetry(g)
		}
	})
}

// set puts up a group's fence as it is to be now.
func (n *netGroups) set(ctx context.Context, g *netGroup) error {
	g.setting.Lock()
	defer g.setting.Unlock()
	f, err := n.fence()
	if err != nil {
		return err
	}
	n.mu.Lock()
	g.host = f.hostPart()
	n.mu.Unlock()
	for _, a := range n.formerDNS(g.path) {
		if !slices.Contains(f.dns, a) {
			f.dns = append(f.dns, a)
		}
	}
	own := n.reach(g, f)
	return oci.InNetwork(g.path, func() error {
		if err := f.set(ctx); err != nil {
			return err
		}
		for i, v6 := range []bool{false, true} {
			has := func(a netip.Addr) bool { return a.Is6() == v6 }
			needed := g.before || g.led[i] || slices.ContainsFunc(f.mappings, func(m mapping) bool { return has(m.from.Addr()) })
			if !needed || !slices.ContainsFunc(own, has) {
				continue
			}
			if err := f.setMappings(ctx, v6, !g.led[i]); err != nil {
				return err
			}
			g.led[i] = true
		}
		g.before = false
		return nil
	})
}

// reach adds to a group's fence what it may speak to of its customer's groups, itself
// among them, and how their ports on this host lead there. It returns the group's own
// addresses.
func (n *netGroups) reach(g *netGroup, f *fence) []netip.Addr {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, o := range n.all {
		if o != g && (g.customer == "" || o.customer != g.customer) || len(o.ports) == 0 {
			continue
		}
		f.friends = append(f.friends, o.addrs...)
		f.mappings = append(f.mappings, o.mappings()...)
	}
	for _, o := range n.past {
		if g.customer != "" && o.customer == g.customer {
			f.past = append(f.past, o.mappings()...)
		}
	}
	return g.addrs
}

// mappings are how the group's ports on this host lead to it.
func (g *netGroup) mappings() (out []mapping) {
	for _, p := range g.ports {
		host, err := netip.ParseAddr(p.HostIP)
		i := slices.IndexFunc(g.addrs, func(a netip.Addr) bool { return a.Is6() == host.Unmap().Is6() })
		if err != nil || i < 0 || host.IsLoopback() || host.IsUnspecified() {
			continue
		}
		to := p.To
		if to <= 0 {
			to = p.Host
		}
		out = append(out, mapping{netip.AddrPortFrom(host.Unmap(), uint16(p.Host)), netip.AddrPortFrom(g.addrs[i], uint16(to))})
	}
	return out
}

// addressesIn are those of a network namespace by which others reach it.
func addressesIn(namespace string) (out []netip.Addr, err error) {
	err = oci.InNetwork(namespace, func() error {
		all, err := net.InterfaceAddrs()
		for _, a := range all {
			if p, err := netip.ParsePrefix(a.String()); err == nil && !p.Addr().IsLoopback() && !p.Addr().IsLinkLocalUnicast() {
				out = append(out, p.Addr().Unmap())
			}
		}
		return err
	})
	return out, err
}

// rejoin takes in the group of a task that an earlier hostd started, if it still runs.
func (r *Runner) rejoin(dir string, req *hostapi.StartRequest, p *shim.Proc) {
	if _, err := p.Exit(); !errors.Is(err, shim.ErrRunning) {
		return
	}
	if err := r.watchNetwork(dir, req, oci.NewRunc(p.Spec().Runtime, "").OwnKernel()); err != nil {
		r.logger().Error("a task's network can't be watched", "network", req.NetworkPath, "error", err)
	}
	if !r.fenced(&oci.Task{NetworkPath: req.NetworkPath}) {
		return
	}
	g, err := r.groups.join(filepath.Base(dir), req)
	if err != nil {
		r.logger().Error("a group's network can't be looked at", "network", req.NetworkPath, "error", err)
		return
	}
	g.setting.Lock()
	defer g.setting.Unlock()
	g.before = true
}
