package join

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/loopback"
)

func TestSubnetCollidesWithNoRoute(t *testing.T) {
	for routes, want := range map[string]string{
		"default via 192.168.1.1 dev eth0\n192.168.1.0/24 dev eth0 proto kernel scope link src 192.168.1.5": defaultSubnet,
		"172.26.64.0/20 dev nomad proto kernel scope link src 172.26.64.1":                                  defaultSubnet,
		"0.0.0.0/1 via 10.8.0.1 dev tun0\n128.0.0.0/1 via 10.8.0.1 dev tun0":                                defaultSubnet,
		"172.26.64.0/20 dev eth0 proto kernel scope link src 172.26.70.5":                                   "172.26.240.0/20",
		"default via 172.26.64.1 dev eth0 onlink":                                                           "172.26.240.0/20",
		"172.16.0.0/12 dev wg0 table 51820 scope link":                                                      "10.226.240.0/20",
		"172.16.0.0/12 dev wg0\n10.0.0.0/8 dev wg0\n192.168.0.0/16 dev wg0":                                 "198.18.240.0/20",
	} {
		got, err := freeSubnet(netip.MustParsePrefix(defaultSubnet), routedNetworks(routes, "nomad"))
		if err != nil || got.String() != want {
			t.Errorf("%q: got %v, %v, want %s", routes, got, err, want)
		}
	}
}

func TestUnreachableNomadIsNamedWithItsPort(t *testing.T) {
	addr, err := loopback.Reserve() // nobody else listens on it after Close
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	if err := reachNomad(t.Context(), []string{addr}); err != nil {
		t.Errorf("while it listens: %v", err)
	}
	_ = ln.Close()
	if err := reachNomad(t.Context(), []string{addr}); err == nil || !strings.Contains(err.Error(), addr) {
		t.Errorf("got %v, want %s named", err, addr)
	}
}
