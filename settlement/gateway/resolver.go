package gateway

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Resolver asks DNS. LookupCNAME returns the target of a name's own CNAME record, and "" or
// the name itself if it has none.
type Resolver interface {
	LookupCNAME(ctx context.Context, name string) (string, error)
	LookupTXT(ctx context.Context, name string) ([]string, error)
}

// stepResolver makes a net.Resolver follow aliases one step at a time. Its own LookupCNAME
// returns the next or the last name of a chain, depending on which of three queries is
// answered first.
type stepResolver struct{ *net.Resolver }

// LookupCNAME asks the system's name servers in turn. Each gets an equal share of proofWait.
func (r stepResolver) LookupCNAME(ctx context.Context, name string) (target string, err error) {
	servers := []string{"127.0.0.1", "::1"}
	if conf, err := dns.ClientConfigFromFile("/etc/resolv.conf"); err == nil && len(conf.Servers) > 0 {
		servers = conf.Servers
	}
	for _, server := range servers {
		if target, err = r.ask(ctx, net.JoinHostPort(server, "53"), name, proofWait/time.Duration(len(servers))); err == nil {
			break
		}
	}
	return target, err
}

func (r stepResolver) ask(ctx context.Context, server, name string, wait time.Duration) (string, error) {
	query := new(dns.Msg).SetQuestion(name, dns.TypeCNAME)
	reply, err := r.exchange(ctx, "udp", server, query, wait/2)
	if err != nil || reply.Truncated {
		reply, err = r.exchange(ctx, "tcp", server, query, wait/2)
	}
	if err != nil {
		return "", err
	}
	if reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError {
		return "", fmt.Errorf("%s answers %s for %s", server, dns.RcodeToString[reply.Rcode], name)
	}
	for _, record := range reply.Answer {
		if alias, ok := record.(*dns.CNAME); ok && strings.EqualFold(alias.Hdr.Name, name) {
			return alias.Target, nil
		}
	}
	return "", nil
}

func (r stepResolver) exchange(ctx context.Context, network, server string, query *dns.Msg, wait time.Duration) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	dial := r.Dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	c, err := dial(ctx, network, server)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	reply, _, err := new(dns.Client).ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: c})
	return reply, err
}
