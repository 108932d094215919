package container

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/oci"
)

func inNetwork(t *testing.T, namespace string, do func() error) {
	t.Helper()
	if err := oci.InNetwork(namespace, do); err != nil {
		t.Fatal(err)
	}
}

func TestRealSMTPIsClosed(t *testing.T) {
	n := nettest.New(t, "default", "opened", "unfenced")
	for _, port := range []int{25, 465, 587, 2525} {
		n.Serve(n.Host, "mail", port)
	}
	for group, isolation := range map[string]Isolation{"default": {AllowNetworks: []string{"10.77.0.1"}}, "opened": {OpenSMTP: true}} {
		f, err := isolation.fence()
		if err != nil {
			t.Fatal(err)
		}
		inNetwork(t, n.Path[group], func() error { return f.install(t.Context()) })
	}
	if err := New(Config{}).closeSMTP(t.Context(), n.Path["unfenced"]); err != nil {
		t.Fatal(err)
	}
	for _, port := range []int{25, 465, 587} {
		addr := fmt.Sprint("198.51.100.1:", port)
		n.ExpectServer("default", addr, "")
		n.ExpectServer("unfenced", addr, "")
		n.ExpectServer("opened", addr, "mail")
	}
	n.ExpectServer("default", "198.51.100.1:2525", "mail")
	n.ExpectServer("default", "10.77.0.1:25", "mail") // the supplier's own relay
	n.ExpectServer("unfenced", "10.77.0.1:25", "mail")
}

// Two groups send far more than the limit, and together get no more than it allows.
func TestRealBandwidthLimit(t *testing.T) {
	const limit, packet = 128 << 10, 1024
	n := nettest.New(t, "a", "b")
	internet, tid := nettest.Namespace(t)
	n.Run(n.Host, fmt.Sprintf(`ip link add wan type veth peer name eth0 netns %d; ip addr add 203.0.113.1/24 dev wan; ip link set wan up
		echo 1 >/proc/sys/net/ipv4/ip_forward`, tid))
	n.Run(internet, "ip link set eth0 up; ip addr add 203.0.113.2/24 dev eth0; ip route add default via 203.0.113.1")
	n.Serve(internet, "far", 80)
	n.ExpectServer("a", "203.0.113.2:80", "far")
	n.ExpectServer("b", "203.0.113.2:80", "far")
	var sink net.PacketConn
	inNetwork(t, internet, func() (err error) {
		sink, err = net.ListenPacket("udp", ":9")
		return err
	})
	defer func() { _ = sink.Close() }()
	for range 2 { // as after each check
		inNetwork(t, n.Host, func() error { return limitBandwidth(t.Context(), "bridge", limit) })
	}
	received, reading := make(chan int), make(chan struct{})
	go func() {
		total := 0
		for buf := make([]byte, packet); ; {
			size, _, err := sink.ReadFrom(buf)
			if err != nil {
				received <- total
				return
			}
			if total == 0 {
				close(reading)
			}
			total += size
		}
	}()
	began := time.Now()
	for _, group := range []string{"a", "b"} {
		inNetwork(t, n.Path[group], func() error {
			conn, err := net.Dial("udp", "203.0.113.2:9")
			for i := 0; i < 20*limit/packet && err == nil; i++ {
				_, err = conn.Write(make([]byte, packet))
			}
			return err
		})
	}
	allowed := int(limit * (1.1 + time.Since(began).Seconds())) // it starts with a second's worth
	select {
	case <-reading: // a deadline that has passed would hide what has arrived
	case <-time.After(time.Minute):
	}
	_ = sink.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
	if got := <-received; got == 0 || got > allowed {
		t.Errorf("%d bytes arrived, want up to %d", got, allowed)
	}
}

func TestRealGroupsFollowTheHostsMTU(t *testing.T) {
	n := nettest.New(t, "web")
	n.Run(n.Host, "ip link add wan mtu 1420 type veth peer name router; ip link set wan up; ip link set router up; ip route add default dev wan")
	inNetwork(t, n.Host, func() error { return followHostMTU(n.Path["web"]) })
	n.Run(n.Path["web"], "ip link show eth0 | grep 'mtu 1420'")
}
