package plugin

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/nomadplugin"
	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
	"github.com/joulecloud/joule/internal/taskconfig"
)

// inGroup says whether the task is in a network namespace that Nomad made for
// its group.
func inGroup(cfg *nomadpb.TaskConfig) bool {
	return cfg.NetworkIsolationSpec != nil && cfg.NetworkIsolationSpec.Mode == nomadpb.NetworkIsolationSpec_GROUP
}

// hostsConfig is the name of a task that isn't on the host's network, and its
// address. Nomad gives both only to drivers that make the network themselves;
// the name is the allocation's then, and leads, as Debian has it, to the
// loopback.
func hostsConfig(cfg *nomadpb.TaskConfig) *nomadpb.HostsConfig {
	if ni := cfg.NetworkIsolationSpec; ni != nil && ni.HostsConfig != nil && ni.HostsConfig.Hostname != "" && ni.HostsConfig.Address != "" {
		return ni.HostsConfig
	}
	alloc, _, _ := strings.Cut(cfg.Id, "/")
	return &nomadpb.HostsConfig{Hostname: alloc[:min(len(alloc), 8)], Address: "127.0.1.1"}
}

// networkFiles writes the task's own /etc/hosts, where it isn't on the host's
// network or its job adds to that, and /etc/resolv.conf, where the job has one, and
// returns their mounts.
func networkFiles(cfg *nomadpb.TaskConfig, none bool) ([]hostapi.Mount, error) {
	var tc taskconfig.Config
	if err := nomadplugin.Decode(cfg.MsgpackDriverConfig, &tc); err != nil {
		return nil, fmt.Errorf("decode task config: %w", err)
	}
	var mounts []hostapi.Mount
	taskDir := nomadplugin.DirsOf(cfg).Task
	own := none || len(tc.Reach) > 0 || inGroup(cfg) && tc.NetworkMode != "host"
	if own || len(tc.ExtraHosts) > 0 || tc.Hostname != "" {
		if err := notLinked(cfg, "hosts"); err != nil {
			return nil, err
		}
		path := filepath.Join(taskDir, "hosts")
		names, err := ownHosts(cfg, tc.Hostname, own)
		for _, name := range tc.Reach {
			name = hostapi.PrivateName(name)
			names += fmt.Sprintln(hostapi.PrivateAddress(name), name)
		}
		if err == nil {
			err = writeHosts(path, names, tc.ExtraHosts)
		}
		if err != nil {
			return nil, fmt.Errorf("write the task's hosts file: %w", err)
		}
		mounts = append(mounts, hostapi.Mount{HostPath: path, TaskPath: hostHosts})
	}
	dns := dnsOf(&tc, cfg.Dns)
	if dns == nil {
		return mounts, nil
	}
	from := machine.ResolvConf
	if own {
		from = machine.ReachableConf(machine.ResolvConfs...)
	}
	host, err := machine.ReadDNS(from)
	if err != nil {
		return nil, err
	}
	if err := notLinked(cfg, "resolv.conf"); err != nil {
		return nil, err
	}
	path := filepath.Join(taskDir, "resolv.conf")
	if err := os.WriteFile(path, []byte(resolvConf(host, dns)), 0o644); err != nil {
		return nil, fmt.Errorf("write the task's DNS settings: %w", err)
	}
	m := hostapi.Mount{HostPath: path, TaskPath: machine.ResolvConf, ReadOnly: true}
	if len(dns.Servers) == 0 {
		m.HostDNS = &hostapi.HostDNS{Searches: dns.Searches, Options: dns.Options}
	}
	return append(mounts, m), nil
}

const hostHosts = "/etc/hosts"

// localHosts are the names that every task of a network of its own has.
const localHosts = `127.0.0.1 localhost
::1 localhost ip6-localhost ip6-loopback
fe00::0 ip6-localnet
ff00::0 ip6-mcastprefix
ff02::1 ip6-allnodes
ff02::2 ip6-allrouters
ff02::3 ip6-allhosts
`

// ownHosts is what a task's hosts file has but for its job's extra_hosts. On its
// host's network that begins with the host's own names.
func ownHosts(cfg *nomadpb.TaskConfig, hostname string, own bool) (string, error) {
	if own {
		self := hostsConfig(cfg)
		return localHosts + self.Address + " " + cmp.Or(hostname, self.Hostname) + "\n", nil
	}
	b, err := os.ReadFile(hostHosts)
	if err != nil && !os.IsNotExist(err) {
		return "", err
	}
	names := strings.TrimRight(string(b), "\n") + "\n"
	if hostname != "" {
		names += "127.0.1.1 " + hostname + "\n"
	}
	return names, nil
}

// writeHosts writes a task's hosts file, unless it is there: the task may have changed
// it.
func writeHosts(path, names string, extra []string) error {
	if _, err := os.Lstat(path); !os.IsNotExist(err) {
		return err
	}
	for _, h := range extra {
		name, address, err := taskconfig.ExtraHost(h)
		if err != nil {
			return err
		}
		names += address + " " + name + "\n"
	}
	return os.WriteFile(path, []byte(names), 0o644)
}

// dnsOf is what the job's config says of DNS, and what the group's network says where that
// leaves something open; nil: neither says anything.
func dnsOf(c *taskconfig.Config, group *nomadpb.DNSConfig) *nomadpb.DNSConfig {
	own := nomadpb.DNSConfig{Servers: slices.Concat(c.DNSServers, c.DNS), Searches: c.DNSSearchDomains, Options: c.DNSOptions}
	if len(own.Servers)+len(own.Searches)+len(own.Options) == 0 {
		return group
	}
	if group != nil {
		if len(own.Servers) == 0 {
			own.Servers = group.Servers
		}
		if len(own.Searches) == 0 {
			own.Searches = group.Searches
		}
		if len(own.Options) == 0 {
			own.Options = group.Options
		}
	}
	return &own
}

// notLinked refuses a link in place of a file that we write for the task. The job
// may have brought it along: Nomad unpacks artifacts, git repositories with their
// links too, wherever in the task's directory the job says.
func notLinked(cfg *nomadpb.TaskConfig, name string) error {
	if err := nofollow.Check(cfg.AllocDir, filepath.Join(nomadplugin.DirsOf(cfg).Task, name)); err != nil {
		return fmt.Errorf("write the task's %s: %w", name, err)
	}
	return nil
}

// resolvConf is the job's DNS block as a resolv.conf; what the block leaves out
// comes from the host's.
func resolvConf(host machine.DNS, dns *nomadpb.DNSConfig) string {
	return host.With(machine.DNS{Servers: dns.Servers, Searches: dns.Searches, Options: dns.Options}).String()
}
