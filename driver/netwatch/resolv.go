package netwatch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/driver/machine"
)

// resolvFile is in a task's directory, and mounted as its /etc/resolv.conf.
const resolvFile = "resolv.conf"

// hostDNS is the host's settings at one moment. A file that can't be read names no server.
type hostDNS struct {
	own       machine.DNS // for the host's network
	groups    machine.DNS // for other namespaces
	reachable []netip.Addr
}

func readHostDNS() (h hostDNS) {
	h.own, _ = machine.ReadDNS(machine.ResolvConfs[0])
	h.groups, _ = machine.ReadDNS(machine.ReachableConf(machine.ResolvConfs...))
	h.reachable = h.groups.Reachable()
	return h
}

// ResolvConf writes a task's resolv.conf, which follows the host's from then on, and returns its
// path; "": the task doesn't get one from us.
func (w *Watcher) ResolvConf(ctx context.Context, id string) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := w.tasks[id]
	if t == nil || t.DNS == nil {
		return "", nil
	}
	path := filepath.Join(t.Dir, resolvFile)
	t.resolv = w.settings(ctx, t, readHostDNS()).String()
	if err := errors.Join(os.WriteFile(path, []byte(t.resolv), 0o644), os.Chmod(path, 0o644)); err != nil {
		return "", fmt.Errorf("write the task's DNS settings: %w", err)
	}
	if len(readHostDNS().groups.Servers) == 0 {
		t.notify("The host names no DNS server, so the task can't look up names. dns_servers in its config gives it some")
	}
	return path, nil
}

// settings are a task's DNS settings. The caller holds mu.
func (w *Watcher) settings(ctx context.Context, t *task, host hostDNS) machine.DNS {
	g := w.groups[t.Network]
	if g == nil {
		return host.own.With(*t.DNS)
	}
	d := host.groups.With(*t.DNS)
	if len(host.reachable) > 0 || len(d.Servers) == 0 || len(g.Rules) == 0 { // a group without addresses is meant to reach nothing
		return d
	}
	var err error
	if t.OwnKernel {
		err = errors.New("gVisor has a loopback of its own")
	} else if g.forwarder == nil {
		g.forwarder, err = startForwarder(ctx, g.path)
	}
	d.Servers = []string{forwarderAddr}
	if err != nil {
		d.Servers = nil
		if !t.noDNS {
			t.notify(fmt.Sprintf("The host's DNS server is on its loopback, and the task can't reach it: %v. dns_servers in its config gives it others", err))
		}
	}
	t.noDNS = err != nil
	return d
}

// followDNS gives each task the host's present settings. While the host names no server, as
// between two DHCP leases, tasks keep what they have.
func (w *Watcher) followDNS(ctx context.Context, host hostDNS) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range w.groups {
		g.addServers(host.reachable)
	}
	for _, t := range w.tasks {
		if t.DNS == nil {
			continue
		}
		d := w.settings(ctx, t, host)
		text := d.String()
		if len(d.Servers) == 0 || text == t.resolv {
			continue
		}
		// A task that is still starting has no file yet, and one of an older hostd has none at all.
		if err := overwrite(filepath.Join(t.Dir, resolvFile), text); errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			w.cfg.Log().Warn("a task's DNS settings can't be changed", "error", err)
			continue
		}
		if t.resolv != "" {
			t.notify("The host's DNS settings have changed, and the task's /etc/resolv.conf with them")
		}
		t.resolv = text
	}
}

// overwrite changes a file in place, since a bind mount wouldn't show a new one. It never
// leaves it empty.
func overwrite(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if _, err = f.WriteString(text); err == nil {
		err = f.Truncate(int64(len(text)))
	}
	return errors.Join(err, f.Close())
}
