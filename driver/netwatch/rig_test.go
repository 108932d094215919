package netwatch

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
)

// rig is a watcher on a host whose resolv.conf is the test's.
type rig struct {
	*Watcher
	t    *testing.T
	said []string // to tasks, notices and reasons of stops

	net *nettest.Network // see wire
	cni string
}

func newRig(t *testing.T) *rig {
	confs := machine.ResolvConfs
	t.Cleanup(func() { machine.ResolvConfs = confs })
	machine.ResolvConfs = []string{filepath.Join(t.TempDir(), "resolv.conf")}
	r := &rig{t: t}
	r.setDNS("nameserver 198.51.100.2\n")
	r.restart()
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// restart is a new hostd, which finds these tasks.
func (r *rig) restart(tasks ...Task) {
	r.Watcher = New(Config{Log: slog.Default, Refence: func() {}})
	r.probeWait = 100 * time.Millisecond
	for _, t := range tasks {
		r.must(r.Join(t))
	}
}

func (r *rig) setDNS(text string) { r.must(os.WriteFile(machine.ResolvConfs[0], []byte(text), 0o600)) }

// rounds runs n rounds, in which tasks must be told what contains want; "": nothing.
func (r *rig) rounds(n int, want string) {
	r.t.Helper()
	r.said = nil
	say := func(text string) { r.said = append(r.said, text) }
	for range n {
		r.round(r.t.Context(), true, func(string) *Control { return &Control{Notify: say, Stop: say} })
	}
	if (len(r.said) == 0) != (want == "") || slices.ContainsFunc(r.said, func(s string) bool { return !strings.Contains(s, want) }) {
		r.t.Errorf("tasks were told %q, want %q", r.said, want)
	}
}

// wire joins this process's namespace, the host, to an outside at 198.51.100.2, which serves
// DNS and port 80 and has no route to the groups. The test must be isolated.
func (r *rig) wire() {
	r.net, r.cni = nettest.New(r.t), cmp.Or(os.Getenv("CNI_PATH"), "/usr/lib/cni")
	if _, err := os.Stat(r.cni + "/bridge"); err != nil {
		r.t.Skip("needs CNI's plugins: ", err)
	}
	host, err := os.Open("/proc/thread-self/ns/net")
	r.must(err)
	r.t.Cleanup(func() { _ = host.Close() })
	r.net.Host = fmt.Sprint("/proc/self/fd/", host.Fd())
	outside, tid := nettest.Namespace(r.t)
	r.net.Path["outside"] = outside
	r.sh(fmt.Sprintf("mount -t tmpfs cni /var/lib; mount -t tmpfs cni /run; ip link set lo up; ip link add up0 type veth peer name eth0 netns %d; ip addr add 198.51.100.1/24 dev up0; ip link set up0 up", tid))
	r.net.Run(outside, "ip addr add 198.51.100.2/24 dev eth0; ip link set eth0 up")
	r.net.Serve(outside, "outside", 80)
	r.serveDNS(outside, "198.51.100.2:53")
}

func (r *rig) sh(script string) { r.t.Helper(); r.net.Run(r.net.Host, script) }

func (r *rig) serveDNS(namespace, addr string) {
	var udp, tcp dns.Server
	r.must(oci.InNetwork(namespace, func() (err error) {
		if udp.PacketConn, err = net.ListenPacket("udp4", addr); err == nil {
			tcp.Listener, err = net.Listen("tcp4", addr)
		}
		return err
	}))
	for _, s := range []*dns.Server{&udp, &tcp} {
		s.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) { _ = w.WriteMsg(new(dns.Msg).SetReply(q)) })
		go func() { _ = s.ActivateAndServe() }()
	}
}

// start has CNI set a group up as Nomad does, at 172.26.64.n and with port 25000+n of the host.
func (r *rig) start(name string, n byte) Task {
	path, tid := nettest.Namespace(r.t)
	r.net.Path[name] = path
	r.sh(fmt.Sprintf(`export CNI_COMMAND=ADD CNI_PATH=%s CNI_CONTAINERID=%s CNI_NETNS=/proc/%d/ns/net CNI_IFNAME=eth0
		cni() { echo '{"cniVersion":"0.4.0","name":"nomad","type":"'$1'",'"$2}" | $CNI_PATH/$1; }
		made=$(cni bridge '"bridge":"nomad","ipMasq":true,"isGateway":true,"ipam":{"type":"host-local","ranges":[[{"subnet":"172.26.64.0/20"}]],"routes":[{"dst":"0.0.0.0/0"}]}')
		cni firewall '"backend":"iptables","iptablesAdminChainName":"NOMAD-ADMIN","prevResult":'"$made"
		cni portmap '"snat":true,"runtimeConfig":{"portMappings":[{"hostPort":%d,"containerPort":80,"protocol":"tcp"}]},"prevResult":'"$made"
		iptables -F NOMAD-ADMIN; iptables -A NOMAD-ADMIN -o nomad -d 172.26.64.0/20 -j ACCEPT`, r.cni, name, tid, 25000+int(n)))
	r.net.Run(path, "ip link set lo up")
	r.net.Serve(path, name, 80)
	r.net.ExpectServer(name, "198.51.100.2:80", "outside")
	t := Task{ID: name, Dir: r.t.TempDir(), Network: path, Addrs: []netip.Addr{netip.AddrFrom4([4]byte{172, 26, 64, n})}, DNS: &machine.DNS{}}
	r.must(r.Join(t))
	return t
}
