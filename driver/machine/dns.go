package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"strings"
)

// ResolvConf is where programs look for their DNS settings.
const ResolvConf = "/etc/resolv.conf"

// ResolvConfs are this host's resolver files. The first may name only systemd-resolved,
// which lists its upstream servers in the second.
var ResolvConfs = []string{ResolvConf, "/run/systemd/resolve/resolv.conf"}

// DNS holds the settings of a resolv.conf.
type DNS struct {
	Servers, Searches, Options []string
}

// ReadDNS parses a resolv.conf. A missing file yields empty settings.
func ReadDNS(path string) (DNS, error) {
	b, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return DNS{}, fmt.Errorf("read this host's DNS settings: %w", err)
	}
	var d DNS
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) < 2 {
			continue
		}
		switch f[0] {
		case "nameserver":
			d.Servers = append(d.Servers, f[1])
		case "search", "domain": // the last one counts
			d.Searches = f[1:]
		case "options":
			d.Options = append(d.Options, f[1:]...)
		}
	}
	return d, nil
}

// Reachable returns the servers that another network namespace can reach, which excludes
// loopback addresses.
func (d DNS) Reachable() (out []netip.Addr) {
	for _, s := range d.Servers {
		if a, err := netip.ParseAddr(s); err == nil && !a.IsLoopback() {
			out = append(out, a.Unmap().WithZone(""))
		}
	}
	return out
}

// ReachableConf returns the first file that names a server reachable from another network
// namespace, or paths[0] if none does.
func ReachableConf(paths ...string) string {
	for _, path := range paths {
		if d, err := ReadDNS(path); err == nil && len(d.Reachable()) > 0 {
			return path
		}
	}
	return paths[0]
}

// With returns d overridden by the non-empty fields of job.
func (d DNS) With(job DNS) DNS {
	if len(job.Servers) > 0 {
		d.Servers = job.Servers
	}
	if len(job.Searches) > 0 {
		d.Searches = job.Searches
	}
	if len(job.Options) > 0 {
		d.Options = job.Options
	}
	return d
}

// String is d as a resolv.conf.
func (d DNS) String() string {
	var b strings.Builder
	if len(d.Searches) > 0 {
		fmt.Fprintf(&b, "search %s\n", strings.Join(d.Searches, " "))
	}
	for _, s := range d.Servers {
		fmt.Fprintf(&b, "nameserver %s\n", s)
	}
	if len(d.Options) > 0 {
		fmt.Fprintf(&b, "options %s\n", strings.Join(d.Options, " "))
	}
	return b.String()
}
