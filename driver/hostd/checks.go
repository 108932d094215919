package hostd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/nomadlink"
	"github.com/joulecloud/joule/driver/oci"
)

// checkedTasks implements nomadlink.Tasks, for the HTTP checks of a job's services.
type checkedTasks struct{ d *daemon }

func (c checkedTasks) running(alloc string) (tasks []*task) {
	for _, t := range c.d.list() {
		if t.record().Request.AllocID == alloc && t.status().State == hostapi.StateRunning {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

func (c checkedTasks) Env(alloc string) map[string]string {
	env := map[string]string{}
	for _, t := range c.running(alloc) {
		maps.Copy(env, t.record().Request.Env)
	}
	return env
}

func (c checkedTasks) Dial(ctx context.Context, alloc string, published netip.AddrPort) (net.Conn, error) {
	var networks []hostapi.StartRequest // of the tasks that have one
	ownKernel := false
	for _, t := range c.running(alloc) {
		req := t.record().Request
		if t.isFrozen() {
			return nil, fmt.Errorf("a frozen standby %w", nomadlink.ErrNotAsked) // its pool's readiness counts instead
		}
		if req.NetworkPath != "" || req.NetworkHost {
			networks = append(networks, req)
			ownKernel = ownKernel || oci.NewRunc(t.process().Spec().Runtime, "").OwnKernel()
		}
	}
	if len(networks) == 0 {
		return nil, errors.New("no task with a network runs")
	}
	return dialPort(ctx, &networks[0], published, ownKernel)
}

// dialPort connects to a published port from within a task's network. In a group's network it uses the group's
// address, since a server that listens only on the loopback is of no use to its users.
func dialPort(ctx context.Context, req *hostapi.StartRequest, published netip.AddrPort, ownKernel bool) (net.Conn, error) {
	var dialer net.Dialer
	if published.Addr().IsUnspecified() {
		if req.NetworkPath == "" || ownKernel {
			return nil, fmt.Errorf("port %d can be reached only if the group publishes it: name it in the network block", published.Port())
		}
		return dialGroup(ctx, req.NetworkPath, published.Port())
	}
	if req.NetworkPath == "" { // the task shares the host's network
		return dialer.DialContext(ctx, "tcp", published.String())
	}
	i := slices.IndexFunc(req.Ports, func(port hostapi.Port) bool { return port.Host == int(published.Port()) })
	if i < 0 {
		return nil, fmt.Errorf("the group doesn't publish port %d", published.Port())
	}
	if ownKernel { // gVisor has a network stack of its own, which hostd can't enter
		return dialer.DialContext(ctx, "tcp", published.String())
	}
	port := published.Port()
	if to := req.Ports[i].To; to > 0 {
		port = uint16(to)
	}
	return dialGroup(ctx, req.NetworkPath, port)
}

func dialGroup(ctx context.Context, networkPath string, port uint16) (conn net.Conn, _ error) {
	err := oci.InNetwork(networkPath, func() error {
		address, err := ownAddress()
		if err != nil {
			return err
		}
		var dialer net.Dialer
		conn, err = dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(address, port).String())
		return err
	})
	return conn, err
}

// ownAddress returns the IPv4 address of this thread's network.
func ownAddress() (netip.Addr, error) {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return netip.Addr{}, err
	}
	for _, address := range addresses {
		prefix, _ := netip.ParsePrefix(address.String()) // an invalid one isn't IPv4
		if prefix.Addr().Is4() && !prefix.Addr().IsLoopback() {
			return prefix.Addr(), nil
		}
	}
	return netip.Addr{}, errors.New(`the group has no address: write mode = "bridge" in its network block`)
}
