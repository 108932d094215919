package netwatch

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/netutil"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
)

const (
	// forwarderAddr is where tasks find the forwarder, as they find Docker's.
	forwarderAddr  = "127.0.0.11"
	forwarderChain = "JOULE-DNS"

	// These bound what one group can cost hostd.
	queriesAtOnce = 64
	tcpAtOnce     = 4
	queryPause    = 500 * time.Microsecond

	upstreamWait = 4 * time.Second // resolvers ask again after 5
)

// A forwarder listens in a group's namespace and passes its queries to the host's DNS servers.
// Groups get one where those are all on the host's loopback: dnsmasq, Unbound, Pi-hole.
type forwarder struct {
	udp     net.PacketConn
	tcp     net.Listener
	running chan struct{}
}

func startForwarder(ctx context.Context, namespace string) (*forwarder, error) {
	f := &forwarder{running: make(chan struct{}, queriesAtOnce)}
	if err := oci.InNetwork(namespace, func() error { return f.listen(ctx) }); err != nil {
		f.close()
		return nil, err
	}
	for _, s := range []*dns.Server{{PacketConn: f.udp}, {Listener: netutil.LimitListener(f.tcp, tcpAtOnce)}} {
		s.Handler, s.DecorateReader = f, func(r dns.Reader) dns.Reader { return pacedReader{r} }
		go func() { _ = s.ActivateAndServe() }() // until close
	}
	return f, nil
}

// listen binds free ports and redirects port 53 to them, so that tasks can still bind port
// 53.
func (f *forwarder) listen(ctx context.Context) (err error) {
	if f.udp, err = net.ListenPacket("udp4", forwarderAddr+":0"); err != nil {
		return err
	}
	if f.tcp, err = net.Listen("tcp4", forwarderAddr+":0"); err != nil {
		return err
	}
	script := fmt.Sprintf("*nat\n:%s - [0:0]\n", forwarderChain)
	for _, a := range []net.Addr{f.udp.LocalAddr(), f.tcp.Addr()} {
		script += fmt.Sprintf("-A %s -d %s -p %s --dport 53 -j DNAT --to-destination %s\n", forwarderChain, forwarderAddr, a.Network(), a)
	}
	if _, err := run(ctx, "", "iptables", "-w", "5", "-t", "nat", "-C", "OUTPUT", "-j", forwarderChain); err != nil {
		script += "-I OUTPUT -j " + forwarderChain + "\n"
	}
	_, err = run(ctx, script+"COMMIT\n", "iptables-restore", "-w", "5", "--noflush")
	return err
}

func (f *forwarder) close() {
	if f.udp != nil {
		_ = f.udp.Close()
	}
	if f.tcp != nil {
		_ = f.tcp.Close()
	}
}

// ServeDNS implements dns.Handler.
func (f *forwarder) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	select {
	case f.running <- struct{}{}:
		defer func() { <-f.running }()
		_ = w.WriteMsg(forward(w.LocalAddr().Network(), query))
	default: // the task's resolver asks again
	}
}

// forward passes on plain look-ups alone, since a server may trust its loopback with updates
// and zone transfers.
func forward(network string, query *dns.Msg) *dns.Msg {
	if q := query.Question; query.Opcode != dns.OpcodeQuery || len(q) != 1 || q[0].Qclass != dns.ClassINET || q[0].Qtype == dns.TypeAXFR || q[0].Qtype == dns.TypeIXFR {
		return new(dns.Msg).SetRcode(query, dns.RcodeRefused)
	}
	host, _ := machine.ReadDNS(machine.ResolvConfs[0])
	for _, server := range host.Servers {
		if answer, _, err := (&dns.Client{Net: network, Timeout: upstreamWait}).Exchange(query, net.JoinHostPort(server, "53")); err == nil {
			answer.Compress = true // or it may not fit its packet any more
			return answer
		}
	}
	return new(dns.Msg).SetRcode(query, dns.RcodeServerFailure)
}

// pacedReader pauses before each query.
type pacedReader struct{ dns.Reader }

func (r pacedReader) ReadTCP(c net.Conn, wait time.Duration) ([]byte, error) {
	machine.Sleep(context.Background(), queryPause)
	return r.Reader.ReadTCP(c, wait)
}

func (r pacedReader) ReadUDP(c *net.UDPConn, wait time.Duration) ([]byte, *dns.SessionUDP, error) {
	machine.Sleep(context.Background(), queryPause)
	return r.Reader.ReadUDP(c, wait)
}
