package container

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/tools/testneeds"
)

func TestFenceRules(t *testing.T) {
	f := &fence{
		closed: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("fc00::/7")},
		open:   []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")},
		dns:    []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fe80::1")},
	}
	for _, tt := range []struct {
		v6   bool
		want string
	}{
		{false, `*filter
-F OUTPUT
-A OUTPUT -o lo -j ACCEPT
-A OUTPUT -m conntrack --ctstate RELATED,UNTRACKED -j ACCEPT
-A OUTPUT -m conntrack --ctstate ESTABLISHED --ctdir REPLY -j ACCEPT
-A OUTPUT -d 10.0.0.1 -p udp --dport 53 -j ACCEPT
-A OUTPUT -d 10.0.0.1 -p tcp --dport 53 -j ACCEPT
-A OUTPUT -d 10.1.0.0/16 -j ACCEPT
-A OUTPUT -d 10.0.0.0/8 -j REJECT --reject-with icmp-admin-prohibited
COMMIT
`},
		{true, `*filter
-F OUTPUT
-A OUTPUT -o lo -j ACCEPT
-A OUTPUT -m conntrack --ctstate RELATED,UNTRACKED -j ACCEPT
-A OUTPUT -m conntrack --ctstate ESTABLISHED --ctdir REPLY -j ACCEPT
-A OUTPUT -d fe80::1 -p udp --dport 53 -j ACCEPT
-A OUTPUT -d fe80::1 -p tcp --dport 53 -j ACCEPT
-A OUTPUT -d fc00::/7 -j REJECT --reject-with icmp6-adm-prohibited
COMMIT
`},
	} {
		if got := f.rules(tt.v6); got != tt.want {
			t.Errorf("IPv6 %v: got\n%s\nwant\n%s", tt.v6, got, tt.want)
		}
	}
}

func TestFenceOpensOnePort(t *testing.T) {
	f, err := (&Isolation{AllowNetworks: []string{"172.26.64.1:9000"}}).fence()
	if err != nil {
		t.Fatal(err)
	}
	rules := f.rules(false)
	if len(f.open) > 0 || !strings.Contains(rules, "-d 172.26.64.1 -p tcp --dport 9000 -j ACCEPT") || strings.Contains(f.rules(true), "9000") {
		t.Errorf("got the open networks %v and\n%s", f.open, rules)
	}
}

// Whatever this machine's addresses are, they are closed, and so is what isn't public.
func TestFenceCloses(t *testing.T) {
	f, err := (&Isolation{AllowNetworks: []string{"192.168.1.7/24", "fd00::1"}}).fence()
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(f.open); got != "[192.168.1.0/24 fd00::1/128]" {
		t.Errorf("open: got %s", got)
	}
	closed := func(a netip.Addr) bool {
		return slices.ContainsFunc(f.closed, func(p netip.Prefix) bool { return p.Contains(a) })
	}
	own, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range own {
		if p := netip.MustParsePrefix(a.String()); !p.Addr().IsLoopback() && !closed(p.Addr()) {
			t.Errorf("%s is this host's, and open", p.Addr())
		}
	}
	for text, want := range map[string]bool{
		"10.0.0.1": true, "172.26.64.1": true, "172.32.0.1": false, "192.168.0.1": true, "169.254.169.254": true, "100.100.100.200": true,
		"192.0.0.192": true, "168.63.129.16": true, "239.255.255.250": true, "1.1.1.1": false,
		"fd00:ec2::254": true, "fe80::1": true, "ff02::fb": true, "2606:4700:4700::1111": false,
	} {
		if got := closed(netip.MustParseAddr(text)); got != want {
			t.Errorf("%s closed: got %v, want %v", text, got, want)
		}
	}
}

// What the fence wouldn't hold is refused, unless the supplier has none.
func TestCheckFence(t *testing.T) {
	raw := []string{"CAP_CHOWN", "CAP_NET_RAW"}
	for _, tt := range []struct {
		name    string
		task    oci.Task
		runtime oci.Found
		allow   string
		want    string
	}{
		{"runc", oci.Task{NetworkPath: "/n"}, oci.Found{Name: "runc"}, "10.0.0.0/8", ""},
		{"gVisor", oci.Task{NetworkPath: "/n"}, oci.Found{Name: "runsc", OwnKernel: true}, "10.0.0.0/8", "runtime: runsc can't be kept"},
		{"gVisor, all open", oci.Task{NetworkPath: "/n"}, oci.Found{Name: "runsc", OwnKernel: true}, "*", ""},
		{"gVisor, no network", oci.Task{NetworkNone: true}, oci.Found{Name: "runsc", OwnKernel: true}, "10.0.0.0/8", ""},
		{"raw sockets", oci.Task{NetworkPath: "/n", Capabilities: raw}, oci.Found{Name: "runc"}, "10.0.0.0/8", "cap_add: without a user namespace, a task with CAP_NET_RAW"},
		{"raw sockets in a user namespace", oci.Task{NetworkPath: "/n", Capabilities: raw}, oci.Found{Name: "runc", UserNamespace: true}, "10.0.0.0/8", ""},
	} {
		r := New(Config{Isolation: Isolation{AllowNetworks: []string{tt.allow}}})
		r.cache.Store(&cache{})
		if err := r.checkFence(&tt.task, tt.runtime, true); (err == nil) != (tt.want == "") || err != nil && !strings.HasPrefix(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
}

// A group and what is outside of it, joined as Nomad's bridge does it.
func TestRealFence(t *testing.T) {
	testneeds.Root(t)
	for _, program := range []string{"ip", "iptables-restore", "ip6tables-restore"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("needs ip and iptables: ", err)
		}
	}
	outside, _ := nettest.Namespace(t)
	group, tid := nettest.Namespace(t)
	in := func(namespace, script string) {
		t.Helper()
		if err := oci.InNetwork(namespace, func() error {
			if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	in(outside, fmt.Sprintf(`ip link set lo up; ip link add bridge type veth peer name eth0 netns %d; ip link set bridge up
		ip addr add 10.77.0.1/24 dev bridge; ip addr add 10.78.0.1/32 dev bridge; ip addr add 203.0.113.5/32 dev bridge
		ip addr add fe80::77/64 dev bridge nodad`, tid))
	in(group, `ip link set lo up; ip link set eth0 up; ip addr add 10.77.0.2/24 dev eth0; ip route add default via 10.77.0.1
		ip addr add fe80::78/64 dev eth0 nodad`)
	listen := func(namespace string, ports ...int) {
		t.Helper()
		for _, port := range ports {
			if err := oci.InNetwork(namespace, func() error {
				l, err := net.Listen("tcp", fmt.Sprintf(":%d", port))
				if err == nil {
					t.Cleanup(func() { l.Close() })
				}
				return err
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
	listen(outside, 53, 80)
	listen(group, 80)
	reaches := func(namespace, addr string, want bool) {
		t.Helper()
		err := oci.InNetwork(namespace, func() error {
			c, err := net.DialTimeout("tcp", addr, 2*time.Second)
			if err == nil {
				err = c.Close()
			}
			return err
		})
		if (err == nil) != want {
			t.Errorf("connection to %s: got %v, want it made: %v", addr, err, want)
		}
	}
	reaches(group, "10.77.0.1:80", true)
	reaches(group, "[fe80::77%eth0]:80", true)

	f, err := (&Isolation{AllowNetworks: []string{"10.78.0.0/16"}}).fence()
	if err != nil {
		t.Fatal(err)
	}
	f.dns = []netip.Addr{netip.MustParseAddr("10.77.0.1")}
	set := func() {
		t.Helper()
		for range 2 { // as for each task of the group
			if err := oci.InNetwork(group, func() error { return f.install(context.Background()) }); err != nil {
				t.Fatal(err)
			}
		}
		reaches(group, "10.77.0.1:80", false)
		reaches(group, "[fe80::77%eth0]:80", false)
		reaches(group, "10.77.0.1:53", true)   // the DNS server
		reaches(group, "10.78.0.1:80", true)   // allow_networks
		reaches(group, "203.0.113.5:80", true) // public
		reaches(group, "10.77.0.2:80", true)   // its own
		reaches(outside, "10.77.0.2:80", true)
	}
	set()

	// A group with IPv6.
	group6 := `sysctl -qw net.ipv6.conf.eth0.disable_ipv6=0; ip addr add fd77::2/64 dev eth0 nodad; ip addr add fe80::78/64 dev eth0 nodad
		ip route add default via fd77::1`
	in(outside, "ip addr add fd77::1/64 dev bridge nodad; ip addr add 2001:db8::5/128 dev bridge nodad")
	in(group, group6)
	reaches(group, "[fd77::1]:80", true)
	set()
	reaches(group, "[fd77::1]:80", false)
	reaches(group, "[2001:db8::5]:80", true)
	reaches(outside, "[fd77::2]:80", true)

	// Without a fence, nothing runs there.
	t.Setenv("PATH", "")
	err = New(Config{}).fenceGroup(context.Background(), "x", &hostapi.StartRequest{NetworkPath: group}, &oci.Task{NetworkPath: group}, oci.Found{})
	if want := "network: the group can't be kept from this host's own networks"; err == nil || !strings.HasPrefix(err.Error(), want) || !strings.Contains(err.Error(), "iptables-restore") {
		t.Errorf("without iptables: got %v, want %q", err, want)
	}
}
