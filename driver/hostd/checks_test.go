package hostd

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/confinement"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/loopback"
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
		"0.0.0.0:80":      "own",
		"0.0.0.0:20000":   "connection refused",
	} {
		conn, err := dialPort(t.Context(), req, netip.MustParseAddrPort(published), false)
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

func TestACheckOfGVisorGoesToThePublishedPort(t *testing.T) {
	listener := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer func() { _ = listener.Close() }()
	published := netip.MustParseAddrPort(listener.Addr().String())
	req := &hostapi.StartRequest{NetworkPath: "/not/entered"}
	if _, err := dialPort(t.Context(), req, published, true); err == nil {
		t.Error("a check has reached a port that isn't the group's")
	}
	req.Ports = []hostapi.Port{{Host: int(published.Port()), To: 80}}
	testkit.NoError(t, testkit.Must(dialPort(t.Context(), req, published, true)).Close())
}

func TestACheckOfAPortsNumberNeverReachesTheHost(t *testing.T) {
	listener := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer func() { _ = listener.Close() }()
	port := netip.MustParseAddrPort(listener.Addr().String()).Port()
	for path, ownKernel := range map[string]bool{"": false, "/not/entered": true} {
		req := &hostapi.StartRequest{NetworkPath: path, Ports: []hostapi.Port{{Host: int(port)}}}
		_, err := dialPort(t.Context(), req, netip.AddrPortFrom(netip.IPv4Unspecified(), port), ownKernel)
		if !strings.Contains(fmt.Sprint(err), "only if the group publishes it") {
			t.Errorf("network %q: got %v", path, err)
		}
	}
}

func TestChecksOfTasksThatCannotBeAsked(t *testing.T) {
	r := newPoolRig(t, 0)
	r.cfg.NomadLink = testkit.Must(loopback.Reserve())
	r.start()
	closed, standby := request(1), pooled(2, hostapi.Pool{})
	closed.AllocID, standby.AllocID = "closed", "standby"
	r.run(closed)
	r.run(standby)
	r.isAt(standby, 0, true)
	onHost := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a check has reached the host") }))
	defer onHost.Close()
	for alloc, want := range map[string]int{"standby": http.StatusOK, "closed": http.StatusServiceUnavailable, "unknown": http.StatusServiceUnavailable} {
		resp, err := http.Post("http://"+r.cfg.NomadLink+confinement.CheckPrefix+alloc+"/http/"+onHost.Listener.Addr().String()+"?/", "", http.NoBody)
		testkit.NoError(t, err)
		_ = resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s: got %s, want %d", alloc, resp.Status, want)
		}
	}
}
