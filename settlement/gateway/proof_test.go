package gateway

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/miekg/dns"
)

// zone is a DNS server of this machine.
type zone struct {
	mu      sync.Mutex
	records map[string]string // of names, in a zone file's form
	broken  bool
	asked   int
}

func (z *zone) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.asked++
	m := new(dns.Msg)
	m.SetReply(q)
	if z.broken {
		m.Rcode = dns.RcodeServerFailure
		_ = w.WriteMsg(m)
		return
	}
	name := q.Question[0].Name
	for range 5 { // aliases
		rr, err := dns.NewRR(name + " 60 IN " + z.records[name])
		if err != nil || rr == nil || z.records[name] == "" {
			break
		}
		alias, is := rr.(*dns.CNAME)
		if is || rr.Header().Rrtype == q.Question[0].Qtype {
			m.Answer = append(m.Answer, rr)
		}
		if !is {
			break
		}
		name = alias.Target
	}
	if len(m.Answer) == 0 && z.records[name] == "" {
		m.Rcode = dns.RcodeNameError
	}
	_ = w.WriteMsg(m)
}

func (z *zone) set(change func()) {
	z.mu.Lock()
	defer z.mu.Unlock()
	change()
}

// A customer's own name leads to the service that its owner says, whoever asks for it first.
func TestNamesAreProven(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	z := &zone{records: map[string]string{
		"g.j5.acme.run.example.": "A 127.0.0.1",
		"chat.example.com.":      "CNAME g.j5.acme.run.example.",
		"example.com.":           "A 127.0.0.1",
		"_joule.example.com.":    `TXT "G.j5.acme.run.example"`,
		"other.example.com.":     "A 127.0.0.1",
	}}
	s := &dns.Server{Listener: ln, Handler: z}
	go func() { _ = s.ActivateAndServe() }()
	t.Cleanup(func() { _ = s.Shutdown() })
	table := NewTable("run.example", DefaultLimits(), nowhere{})
	table.RequireDNSProof(&net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", ln.Addr().String())
	}})
	v := table.addView()
	v.connected()
	names := []string{"chat.example.com", "example.com", "other.example.com"}
	v.apply(whole(said(3, 8, 1, running, names...), said(5, 7, 1, running, names...)))
	who := func(name string) uint32 {
		if s := table.lookup(name); s != nil {
			return s.pool
		}
		return 0
	}
	for name, want := range map[string]uint32{"chat.example.com": 5, "example.com": 5, "other.example.com": 0, "g.j3.acme.run.example": 3, "nobody.example.com": 0} {
		for range 3 {
			if got := who(name); got != want {
				t.Errorf("%s leads to pool %d, want %d", name, got, want)
			}
		}
	}
	z.set(func() {
		if z.asked > 20 {
			t.Errorf("DNS was asked %d times", z.asked)
		}
		z.broken = true
	})
	table.proofs.mu.Lock()
	r := table.proofs.names["chat.example.com"]
	table.proofs.mu.Unlock()
	table.proofs.refresh("chat.example.com", func() *proof { r.resolving = make(chan struct{}); return r }())
	if got := who("chat.example.com"); got != 5 {
		t.Errorf("while DNS is down: got pool %d", got)
	}
}
