package container

import (
	"context"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/netwatch"
	"github.com/joulecloud/joule/driver/oci"
)

// WatchNetworks keeps the networks of tasks working, until ctx ends.
func (r *Runner) WatchNetworks(ctx context.Context, running func() []*Running) {
	var limiting sync.WaitGroup
	defer limiting.Wait()
	limiting.Go(func() { r.keepBandwidthLimit(ctx) })
	r.networks.Run(ctx, func(id string) *netwatch.Control {
		for _, t := range running() {
			if t.Proc.Spec().ContainerID == id {
				return &netwatch.Control{Notify: t.Notify, Stop: t.Stop}
			}
		}
		return nil
	})
}

// watchNetwork registers the task in dir with the network watcher, if it has a network.
func (r *Runner) watchNetwork(dir string, req *hostapi.StartRequest, ownKernel bool) (err error) {
	if req.NetworkNone {
		return nil
	}
	t := netwatch.Task{ID: filepath.Base(dir), Dir: dir, Network: req.NetworkPath, OwnKernel: ownKernel, DNS: hostDNS(req)}
	t.NetAdmin = slices.ContainsFunc(req.CapAdd, func(c string) bool {
		return strings.EqualFold(c, "all") || strings.HasSuffix(strings.ToUpper(c), "NET_ADMIN")
	})
	if t.Network != "" {
		if t.Addrs, err = addressesIn(t.Network); err != nil {
			return fmt.Errorf("network: %w", err)
		}
	}
	return r.networks.Join(t)
}

// hostDNS returns the job's additions to the host's DNS settings. It returns nil if the
// task has its own servers, or has no image and so uses the host's /etc.
func hostDNS(req *hostapi.StartRequest) *machine.DNS {
	i := slices.IndexFunc(req.Mounts, func(m hostapi.Mount) bool { return path.Clean(m.TaskPath) == machine.ResolvConf })
	switch {
	case req.Image == "", i >= 0 && req.Mounts[i].HostDNS == nil:
		return nil
	case i < 0:
		return &machine.DNS{}
	}
	return &machine.DNS{Searches: req.Mounts[i].HostDNS.Searches, Options: req.Mounts[i].HostDNS.Options}
}

// mountResolvConf gives a task the resolv.conf that follows the host's, unless it has its own.
func (r *Runner) mountResolvConf(ctx context.Context, id string, req *hostapi.StartRequest, t *oci.Task) error {
	file, err := r.networks.ResolvConf(ctx, id)
	if err != nil || file == "" {
		return err
	}
	isResolv := func(m oci.Mount) bool { return path.Clean(m.Target) == machine.ResolvConf }
	if slices.ContainsFunc(req.Mounts, func(m hostapi.Mount) bool { return m.HostDNS != nil }) {
		t.Mounts = slices.DeleteFunc(slices.Clone(t.Mounts), isResolv)
	}
	if !slices.ContainsFunc(t.Mounts, isResolv) { // a volume may be there
		t.Mounts = append(t.Mounts, oci.Mount{Source: file, Target: machine.ResolvConf, ReadOnly: true})
	}
	return nil
}
