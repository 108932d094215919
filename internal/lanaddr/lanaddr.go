// Package lanaddr decides which addresses belong to a supplier's own network.
package lanaddr

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// NotPublic are the special-purpose networks that may lead to something of the supplier's.
// Neither a task nor a download for a task may reach them. Loopback isn't listed, since a task has its own.
var NotPublic = []string{
	"0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "169.254.0.0/16", "172.16.0.0/12", "192.0.0.0/24", "192.168.0.0/16", "198.18.0.0/15",
	"224.0.0.0/4", "240.0.0.0/4",
	"168.63.129.16/32", // where Azure's machines get their settings
	"64:ff9b:1::/48", "fc00::/7", "fe80::/10", "fec0::/10", "ff00::/8",
}

// IsPrivate reports whether an address isn't routed on the internet, or is in one of this machine's networks.
func IsPrivate(ip netip.Addr) (bool, error) {
	ip = ip.Unmap().WithZone("")
	own, err := net.InterfaceAddrs()
	for _, a := range own {
		if network, ok := a.(*net.IPNet); ok && network.Contains(ip.AsSlice()) {
			return true, nil
		}
	}
	isListed := slices.ContainsFunc(NotPublic, func(network string) bool { return netip.MustParsePrefix(network).Contains(ip) })
	return isListed || !ip.IsGlobalUnicast(), err
}

// MayBePrivate is IsPrivate for HOST[:PORT]. It is also true of a name that doesn't resolve now.
func MayBePrivate(ctx context.Context, address string) bool {
	ips, err := resolve(ctx, address)
	for _, ip := range ips {
		if isPrivate, err := IsPrivate(ip); isPrivate || err != nil {
			return true
		}
	}
	return err != nil
}

// IsPrivateHost reports whether HOST[:PORT] resolves to private addresses only. It is false of a name that doesn't
// resolve here, which a proxy may still reach.
func IsPrivateHost(ctx context.Context, address string) bool {
	ips, err := resolve(ctx, address)
	for _, ip := range ips {
		if isPrivate, err := IsPrivate(ip); !isPrivate || err != nil {
			return false
		}
	}
	return err == nil
}

func resolve(ctx context.Context, address string) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return net.DefaultResolver.LookupNetIP(ctx, "ip", hostOf(address))
}

// metadataServices are those of AWS, Alibaba Cloud, Azure and Oracle that aren't link-local.
var metadataServices = []string{"fd00:ec2::254", "100.100.100.200", "168.63.129.16", "192.0.0.192"}

// Check returns an error unless an invitation may open IP[:PORT] to jobs. It refuses loopback and clouds' metadata,
// and also names, since whoever controls a name could point it there later.
func Check(address string) error {
	u, err := url.Parse("//" + address)
	ip := net.ParseIP(hostOf(address))
	if err != nil || u.Host != address || ip == nil {
		return fmt.Errorf("want an IP address and port, such as 10.0.0.1:5000 (got %.80q)", address)
	}
	if _, port, err := net.SplitHostPort(address); err == nil && !isPort(port) {
		return fmt.Errorf("want a port from 1 to 65535 (got %.80q)", address)
	}
	if !ip.IsGlobalUnicast() || slices.Contains(metadataServices, ip.String()) {
		return fmt.Errorf("want an address that other machines can reach (got %q)", address)
	}
	return nil
}

func isPort(text string) bool {
	port, err := strconv.ParseUint(text, 10, 16)
	return err == nil && port > 0
}

func hostOf(address string) string { return (&url.URL{Host: address}).Hostname() }
