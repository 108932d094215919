package join

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/internal/nomadclient"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/keepalive"
)

const (
	defaultSubnet = "172.26.64.0/20"       // Nomad's
	proxyFile     = "/etc/joule/proxy.env" // the package's units read it
	reachWait     = 10 * time.Second
)

var subnetLine = regexp.MustCompile(`bridge_network_subnet = "([^"]+)"`)

// chooseSubnet returns a subnet for the tasks' bridge that collides with nothing that this
// machine reaches. It keeps an earlier choice where it can.
func (s *setup) chooseSubnet(ctx context.Context, nomadServers []string) (netip.Prefix, error) {
	routes, err := run(ctx, findProgram("ip"), "-4", "route", "show", "table", "all")
	if err != nil {
		return netip.Prefix{}, err
	}
	bridgeName := s.client.Bridge
	taken := routedNetworks(routes, bridgeName)
	if s.client == nomadclient.Second { // the other client's bridge appears only with its first task
		taken = append(taken, netip.MustParsePrefix(defaultSubnet))
	}
	for _, addr := range s.peerAddresses(ctx, nomadServers) {
		taken = append(taken, netip.PrefixFrom(addr, addr.BitLen()))
	}
	earlier := netip.MustParsePrefix(defaultSubnet)
	config, _ := os.ReadFile(nomadDir + "/client.hcl")
	if m := subnetLine.FindSubmatch(config); m != nil {
		if p, err := netip.ParsePrefix(string(m[1])); err == nil {
			earlier = p
		}
	}
	subnet, err := freeSubnet(earlier, taken)
	if err != nil || subnet == earlier {
		return subnet, err
	}
	if ports, _ := os.ReadDir("/sys/class/net/" + bridgeName + "/brif"); len(ports) > 0 {
		return subnet, fmt.Errorf("running tasks have addresses in %s, which this machine's network now uses too: run `joule pause`, wait until they have left, and join again", earlier)
	}
	s.Say("Tasks get addresses in %s, because this machine's network uses %s.", subnet, earlier)
	if _, err := net.InterfaceByName(bridgeName); err == nil {
		// Its address hides the machine's own network. CNI makes the bridge again.
		_, err := run(ctx, findProgram("ip"), "link", "delete", bridgeName)
		return subnet, err
	}
	return subnet, nil
}

// routedNetworks returns the destinations and routers in the output of `ip route`. It leaves out
// the bridge's own routes, and those that stand for the whole internet.
func routedNetworks(routes, bridgeName string) []netip.Prefix {
	var found []netip.Prefix
	for line := range strings.Lines(routes) {
		words := strings.Fields(line)
		if i := slices.Index(words, "dev"); i >= 0 && i+1 < len(words) && words[i+1] == bridgeName {
			continue
		}
		for _, word := range words {
			if !strings.Contains(word, "/") {
				word += "/32"
			}
			if p, err := netip.ParsePrefix(word); err == nil && p.Bits() >= 8 {
				found = append(found, p)
			}
		}
	}
	return found
}

// peerAddresses returns the addresses of the DNS, settlement and Nomad servers, which the default
// route may lead to.
func (s *setup) peerAddresses(ctx context.Context, nomadServers []string) []netip.Addr {
	var found []netip.Addr
	for _, path := range machine.ResolvConfs {
		if dns, err := machine.ReadDNS(path); err == nil {
			found = append(found, dns.Reachable()...)
		}
	}
	for _, server := range slices.Concat(s.cfg.Servers, nomadServers) {
		if _, rest, isURL := strings.Cut(server, "://"); isURL {
			server = strings.TrimSuffix(rest, "/")
		}
		if host, _, err := net.SplitHostPort(server); err == nil {
			server = host
		}
		addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip4", server) // a proxy may be the only one who can
		for _, addr := range addrs {
			found = append(found, addr.Unmap())
		}
	}
	return found
}

// freeSubnet returns preferred, or the first private /20 that overlaps nothing in taken.
func freeSubnet(preferred netip.Prefix, taken []netip.Prefix) (netip.Prefix, error) {
	candidates := []netip.Prefix{preferred}
	for _, first := range [][2]byte{{172, 26}, {172, 29}, {10, 226}, {192, 168}, {198, 18}} {
		for third := 240; third >= 64; third -= 16 {
			candidates = append(candidates, netip.PrefixFrom(netip.AddrFrom4([4]byte{first[0], first[1], byte(third)}), 20))
		}
	}
	for _, subnet := range candidates {
		if !slices.ContainsFunc(taken, subnet.Overlaps) {
			return subnet, nil
		}
	}
	return netip.Prefix{}, fmt.Errorf("this machine has routes to every private network that tasks could use: remove the route that covers %s", preferred)
}

// reachNomad fails if no Nomad server accepts a connection.
func reachNomad(ctx context.Context, servers []string) error {
	var errs []error
	dialer := net.Dialer{Timeout: reachWait}
	for _, addr := range servers {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			addr = net.JoinHostPort(addr, "4647")
		}
		conn, err := dialer.DialContext(ctx, "tcp", addr)
		if err == nil {
			return conn.Close()
		}
		errs = append(errs, fmt.Errorf("  %s: %w", addr, errors.Unwrap(err)))
	}
	if len(errs) == 0 {
		return nil
	}
	return fmt.Errorf("this machine can't reach the operator's Nomad servers, which assign its tasks. Allow outbound connections to these TCP ports, without a proxy:\n%w", errors.Join(errs...))
}

// keepProxy gives hostd and the relay the proxy that this command was given. Without one, an
// earlier setting stays.
func (s *setup) keepProxy(context.Context) error {
	if os.Getenv("HTTPS_PROXY")+os.Getenv("https_proxy") == "" {
		return nil
	}
	text := "# Written by joule join.\n"
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")
	for _, name := range keepalive.ProxyVariables {
		if value := os.Getenv(name); value != "" {
			text += fmt.Sprintf("%s=\"%s\"\n", name, quote.Replace(value))
		}
	}
	return s.put(proxyFile, []byte(text), 0o600) // it may have a password
}

func (s *setup) removeProxy(context.Context) error { return s.remove(proxyFile) }
