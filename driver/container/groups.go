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

// fenceRetry is the wait before a failed update of a fence is retried.
const fenceRetry = 5 * time.Second

// A netGroup is a group of Nomad's with a network namespace of its own.
type netGroup struct {
	path     string // of the namespace
	customer string // Nomad's namespace, which is one customer's; "": not known
	ports    []hostapi.Port
	addrs    []netip.Addr
	tasks    map[string]bool // by container; guarded by netGroups.mu

	fenceMu   sync.Mutex // serializes changes of its fence, and guards:
	inherited bool       // an earlier hostd may have made mappings
	hasJump   [2]bool    // OUTPUT jumps to mapChain, for IPv4 and IPv6

	host string // hostFingerprint of its last fence; guarded by netGroups.mu
}

// netGroups tracks the groups with tasks on this host. Groups of one customer can reach
// each other's published ports, at the addresses of Nomad's services. Other customers'
// groups can't.
type netGroups struct {
	log   func() *slog.Logger
	fence func() (*fence, error) // this host's, without groups
	// formerDNS are the servers that a group was given earlier, by its path.
	formerDNS func(string) []netip.Addr

	mu   sync.Mutex
	all  map[string]*netGroup // by path
	past []*netGroup          // recently ended groups, which may just be restarting
}

// pastMax bounds netGroups.past.
const pastMax = 64

// mapping redirects a host port straight to the group that publishes it. The packets bypass
// the host's port, so they reach nothing once that group is gone.
type mapping struct{ from, to netip.AddrPort }

// join registers a task and its group. The caller must still install the group's fence.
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

// leave forgets a task that has ended. After a group's last task, it closes the group's
// ports to other groups. That must precede the report of the exit, since Nomad may then
// give the address and ports to another customer.
func (n *netGroups) leave(container string) {
	n.mu.Lock()
	var gone *netGroup
	for path, g := range n.all {
		if g.tasks[container] {
			delete(g.tasks, container)
			if len(g.tasks) == 0 {
				gone = g
				delete(n.all, path)
				n.past = append(n.past, g)
				if len(n.past) > pastMax {
					n.past = n.past[1:]
				}
			}
		}
	}
	n.mu.Unlock()
	if gone != nil {
		n.updatePeers(gone)
	}
}

// updatePeers updates the fences of a customer's other groups after a group with published
// ports has come or gone.
func (n *netGroups) updatePeers(g *netGroup) {
	if g.customer == "" || len(g.ports) == 0 {
		return
	}
	n.installMatching(func(o *netGroup) bool { return o != g && o.customer == g.customer })
}

// refreshStale reinstalls the fences that were built before the host's addresses or DNS
// servers changed.
func (n *netGroups) refreshStale() {
	f, err := n.fence()
	if err != nil {
		n.log().Warn("the host's network can't be looked at", "error", err)
		return
	}
	now := f.hostFingerprint()
	n.installMatching(func(g *netGroup) bool { return g.host != "" && g.host != now })
}

// installMatching installs the fences of the selected groups in parallel, and waits for the
// first attempt of each.
func (n *netGroups) installMatching(which func(*netGroup) bool) {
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
		wg.Go(func() { n.installOrRetry(g) })
	}
	wg.Wait()
}

func (n *netGroups) installOrRetry(g *netGroup) {
	err := n.install(context.Background(), g)
	if err == nil || errors.Is(err, fs.ErrNotExist) { // Nomad has removed it
		return
	}
	n.log().Error("what a group reaches of its customer's others can't be changed, will try again", "network", g.path, "error", err)
	time.AfterFunc(fenceRetry, func() {
		n.mu.Lock()
		there := n.all[g.path] == g
		n.mu.Unlock()
		if there {
			n.installOrRetry(g)
		}
	})
}

// install builds a group's fence and port mappings from the current state, and applies
// them.
func (n *netGroups) install(ctx context.Context, g *netGroup) error {
	g.fenceMu.Lock()
	defer g.fenceMu.Unlock()
	f, err := n.fence()
	if err != nil {
		return err
	}
	n.mu.Lock()
	g.host = f.hostFingerprint()
	n.mu.Unlock()
	for _, a := range n.formerDNS(g.path) {
		if !slices.Contains(f.dns, a) {
			f.dns = append(f.dns, a)
		}
	}
	own := n.addPeers(g, f)
	return oci.InNetwork(g.path, func() error {
		if err := f.install(ctx); err != nil {
			return err
		}
		for i, v6 := range []bool{false, true} {
			has := func(a netip.Addr) bool { return a.Is6() == v6 }
			needed := g.inherited || g.hasJump[i] || slices.ContainsFunc(f.mappings, func(m mapping) bool { return has(m.from.Addr()) })
			if !needed || !slices.ContainsFunc(own, has) {
				continue
			}
			if err := f.setMappings(ctx, v6, !g.hasJump[i]); err != nil {
				return err
			}
			g.hasJump[i] = true
		}
		g.inherited = false
		return nil
	})
}

// addPeers adds to f the addresses and port mappings of the customer's groups, including g.
// It returns g's own addresses.
func (n *netGroups) addPeers(g *netGroup, f *fence) []netip.Addr {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, o := range n.all {
		if o != g && (g.customer == "" || o.customer != g.customer) || len(o.ports) == 0 {
			continue
		}
		f.peers = append(f.peers, o.addrs...)
		f.mappings = append(f.mappings, o.mappings()...)
	}
	for _, o := range n.past {
		if g.customer != "" && o.customer == g.customer {
			f.past = append(f.past, o.mappings()...)
		}
	}
	return g.addrs
}

// mappings returns the redirects from the group's host ports to its own addresses.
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

// addressesIn returns a network namespace's addresses, except loopback and link-local ones.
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

// rejoin registers the network of a task that an earlier hostd started, if the task still
// runs.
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
	g.fenceMu.Lock()
	defer g.fenceMu.Unlock()
	g.inherited = true
}
