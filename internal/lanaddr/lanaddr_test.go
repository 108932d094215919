package lanaddr

import (
	"net"
	"net/netip"
	"testing"
)

func TestIsPrivate(t *testing.T) {
	for want, addresses := range map[bool][]string{
		true: {"127.0.0.1", "::1", "10.1.2.3", "100.64.0.1", "fd00::1", "fe80::1%eth0",
			"::ffff:168.63.129.16", "198.18.0.1", "0.1.2.3", "240.0.0.1", "fec0::1", "64:ff9b:1::a00:1"},
		false: {"168.63.129.17", "198.20.0.1", "2600::1", "64:ff9b::c614:1"},
	} {
		for _, address := range addresses {
			if got, err := IsPrivate(netip.MustParseAddr(address)); got != want || err != nil {
				t.Errorf("IsPrivate(%s) = %t, %v, want %t", address, got, err, want)
			}
		}
	}
}

func TestMetadataServicesAreClosed(t *testing.T) {
	for _, address := range []string{"169.254.169.254", "fd00:ec2::254", "100.100.100.200", "168.63.129.16", "192.0.0.192"} {
		if isPrivate, err := IsPrivate(netip.MustParseAddr(address)); !isPrivate || err != nil {
			t.Errorf("a job may download from %s (%v)", address, err)
		}
		if Check(net.JoinHostPort(address, "80")) == nil {
			t.Errorf("an invitation may open %s", address)
		}
	}
}

func TestCheckKnowsPorts(t *testing.T) {
	for address, isValid := range map[string]bool{
		"10.0.0.1": true, "10.0.0.1:65535": true, "[fd00::1]:1": true,
		"10.0.0.1:": false, "10.0.0.1:0": false, "10.0.0.1:65536": false, "[fd00::1]:99999": false,
	} {
		if err := Check(address); (err == nil) != isValid {
			t.Errorf("Check(%q) = %v", address, err)
		}
	}
}
