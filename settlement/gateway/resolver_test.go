package gateway

import (
	"context"
	"net"
	"testing"

	"github.com/miekg/dns"
)

// A name belongs to the first service in its chain of aliases, whatever comes before and after.
func TestAddressAnywhereAmongAliases(t *testing.T) {
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.Close() })
	s := &dns.Server{PacketConn: socket, Handler: &zone{records: map[string]string{
		"far.example.": "CNAME www.example.", "www.example.": "CNAME near.example.", "near.example.": "CNAME G.j5.acme.run.example.",
		"g.j5.acme.run.example.": "CNAME g.j3.acme.run.example.", "g.j3.acme.run.example.": "CNAME lb.example.", "lb.example.": "A 127.0.0.1",
		"beside.example.": "CNAME lb.example.", "loop.example.": "CNAME pool.example.", "pool.example.": "CNAME loop.example.",
	}}}
	go func() { _ = s.ActivateAndServe() }()
	for name, want := range map[string]uint32{"near.example": 5, "far.example": 5, "beside.example": 0, "loop.example": 0} {
		table := NewTable("run.example", DefaultLimits(), nowhere{})
		table.RequireDNSProof(&net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("udp", socket.LocalAddr().String())
		}})
		v := table.addView()
		v.connected()
		v.apply(whole(said(3, 8, 1, running, name), said(5, 7, 1, running, name)))
		var got uint32
		if s := table.lookup(name); s != nil {
			got = s.pool
		}
		if got != want {
			t.Errorf("%s leads to pool %d, want %d", name, got, want)
		}
	}
}
