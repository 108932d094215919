package hostd

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestAChecksConnectionStaysInItsGroup(t *testing.T) {
	nettest.NeedFirewall(t)
	network := nettest.New(t, "own", "neighbour")
	network.Serve(network.Path["own"], "own", 80)
	network.Serve(network.Path["own"], "own, unmapped", 20001)
	network.Serve(network.Path["neighbour"], "neighbour", 20000)
	testkit.NoError(t, oci.InNetwork(network.Path["own"], func() error {
		l, err := net.Listen("tcp", "127.0.0.1:81")
		if err == nil {
			t.Cleanup(func() { _ = l.Close() })
		}
		return err
	}))
	req := &hostapi.StartRequest{NetworkPath: network.Path["own"], Ports: []hostapi.Port{{Host: 20000, To: 80}, {Host: 20001, To: -1}, {Host: 20002, To: 81}}}
	for published, want := range map[string]string{
		"10.77.0.3:20000": "own", // the neighbour's address
		"10.77.0.1:20001": "own, unmapped",
		"10.77.0.1:20002": "connection refused", // it listens only on the loopback
		"10.77.0.1:80":    "doesn't publish port 80",
	} {
		conn, err := dialPort(t.Context(), req, netip.MustParseAddrPort(published))
		got := fmt.Sprint(err)
		if err == nil {
			got = nettest.ServerName(conn)
			_ = conn.Close()
		}
		if !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want %q", published, got, want)
		}
	}
}
