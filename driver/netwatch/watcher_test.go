package netwatch

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
)

func TestTasksFollowTheHostsDNS(t *testing.T) {
	r := newRig(t)
	task := Task{ID: "a", Dir: t.TempDir(), Network: "group", DNS: &machine.DNS{Searches: []string{"job.example"}}}
	r.must(r.Join(task))
	path, err := r.ResolvConf(t.Context(), "a")
	r.must(err)
	mounted, err := os.Open(path)
	r.must(err)
	defer func() { _ = mounted.Close() }()
	r.rounds(1, "")
	r.setDNS("search home\nnameserver 192.0.2.1\n")
	r.rounds(1, "DNS settings have changed")
	r.setDNS("")
	r.restart(task)
	r.rounds(1, "")
	if got, _ := io.ReadAll(mounted); string(got) != "search job.example\nnameserver 192.0.2.1\n" {
		t.Errorf("got %q", got)
	}
	if got := fmt.Sprint(r.Servers("group")); got != "[198.51.100.2 192.0.2.1]" {
		t.Errorf("servers to keep open: got %s", got)
	}
}

func TestRealFirewallReload(t *testing.T) {
	if !nettest.Isolate(t) {
		return
	}
	const reload = `printf '*nat\nCOMMIT\n*filter\n:FORWARD DROP [0:0]\nCOMMIT\n' | iptables-restore`
	r := newRig(t)
	r.wire()
	a, b := r.start("a", 2), r.start("b", 3)
	r.start("ended", 4)
	r.rounds(1, "")
	r.Leave("ended")
	mended := func() {
		t.Helper()
		r.rounds(1, "firewall was reloaded")
		r.rounds(1, "")
		r.net.ExpectServer("a", "198.51.100.2:80", "outside")
		r.net.ExpectServer("outside", "198.51.100.1:25003", "b")
		r.sh(`if iptables-save | grep -e 172.26.64.4 -e 25004 || iptables-save | grep ^-A | sort | uniq -d | grep .; then exit 1; fi`)
	}
	r.sh(reload + "; echo 0 >/proc/sys/net/ipv4/ip_forward")
	mended()

	r.sh(reload) // while hostd is away, and CNI comes first
	r.restart(a, b)
	r.start("new", 5)
	mended()
	r.net.ExpectServer("outside", "198.51.100.1:25005", "new")
}

// The guard releases the network of an allocation that it has failed, whose tasks still run.
func TestRealReleasedNetworkIsNotRestored(t *testing.T) {
	if !nettest.Isolate(t) {
		return
	}
	r := newRig(t)
	r.wire()
	task := r.start("a", 2)
	path := filepath.Join(t.TempDir(), "a")
	r.must(os.Symlink(task.Network, path))
	task.Network = path
	r.restart(task)
	r.rounds(1, "")
	r.must(os.Remove(path))
	r.sh("iptables -t nat -F CNI-HOSTPORT-DNAT")
	r.rounds(1, "")
	r.sh("if iptables -t nat -S CNI-HOSTPORT-DNAT | grep 25002; then exit 1; fi")
}

func TestRealCutOffTaskIsStopped(t *testing.T) {
	if !nettest.Isolate(t) {
		return
	}
	r := newRig(t)
	r.wire()
	a := r.start("a", 2)
	r.net.Run(r.net.Path["outside"], "iptables -I INPUT -j REJECT") // the DNS server's fault
	r.rounds(notifyRounds, "")
	r.net.Run(r.net.Path["outside"], "iptables -F")

	r.sh("iptables -I FORWARD -j REJECT")
	r.rounds(notifyRounds, "has cut off")
	r.sh("iptables -D FORWARD -j REJECT")
	if r.rounds(1, "works again"); r.Fault() != "" {
		t.Errorf("got fault %q", r.Fault())
	}

	r.sh("iptables -I FORWARD -j REJECT")
	r.rounds(stopRounds-1, "If that lasts")
	r.rounds(1, "stopped: ")
	r.Leave("a")
	if err := r.Join(a); err == nil || !strings.Contains(r.Fault(), "198.51.100.2") {
		t.Errorf("a restart in the same group: got %v and fault %q", err, r.Fault())
	}
}

func TestRealResolverOnLoopback(t *testing.T) {
	if !nettest.Isolate(t) {
		return
	}
	r := newRig(t)
	r.wire()
	r.serveDNS(r.net.Host, "127.0.0.1:53")
	r.setDNS("nameserver 127.0.0.1\n")
	a := r.start("a", 2)
	path, err := r.ResolvConf(t.Context(), "a")
	r.must(err)
	conf, err := machine.ReadDNS(path)
	r.must(err)
	r.net.Serve(a.Network, "the task's own", 53)
	ask := func(network string, kind uint16, want int) {
		t.Helper()
		r.must(oci.InNetwork(a.Network, func() error {
			got, _, err := (&dns.Client{Net: network}).Exchange(new(dns.Msg).SetQuestion("example.com.", kind), conf.Servers[0]+":53")
			if err == nil && got.Rcode != want {
				err = fmt.Errorf("got %v, want code %d", got, want)
			}
			return err
		}))
	}
	ask("udp", dns.TypeA, dns.RcodeSuccess)
	ask("tcp", dns.TypeA, dns.RcodeSuccess)
	ask("tcp", dns.TypeAXFR, dns.RcodeRefused)
	r.Leave("a")
	r.restart(a)
	r.rounds(1, "")
	ask("udp", dns.TypeA, dns.RcodeSuccess)
}

func TestRealTaskMayCutItselfOff(t *testing.T) {
	if !nettest.Isolate(t) {
		return
	}
	r := newRig(t)
	r.wire()
	vpn := r.start("a", 2)
	vpn.NetAdmin = true
	r.restart(vpn)
	r.net.Run(vpn.Network, "ip route del default")
	r.rounds(notifyRounds, "")
}
