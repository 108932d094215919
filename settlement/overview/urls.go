package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/services"
)

// Gateway is how users reach a connected gateway.
type Gateway struct {
	Name      string
	Domain    string
	PlainHTTP bool
	ACME      bool   // it gets a certificate for each service's address
	Port      uint32 // 0: the scheme's own

	TCP, MySQL []uint32 // its ports for TCP services
}

func (g Gateway) url(host string) string {
	scheme, usual := "https://", uint32(443)
	if g.PlainHTTP {
		scheme, usual = "http://", 80
	}
	if g.Port == 0 || g.Port == usual {
		return scheme + host
	}
	return fmt.Sprintf("%s%s:%d", scheme, host, g.Port)
}

// urls returns where services answer: first under the customer's own names, then below the gateways' domains.
func urls(of []*services.Service, gateways []Gateway) []string {
	var own, given []string
	for _, s := range of {
		if s.TCP || s.Private { // no browser reaches it
			continue
		}
		address, flat := joulev1.ShortAddresses(s.Address, s.Flat)
		for _, g := range gateways {
			for _, name := range s.Names {
				if !strings.HasPrefix(name, "*") {
					own = append(own, g.url(name))
				}
			}
			switch {
			case g.Domain == "":
			case g.PlainHTTP, g.ACME:
				given = append(given, g.url(address+"."+g.Domain))
			default: // a certificate for *.DOMAIN covers only the flat address
				given = append(given, g.url(flat+"."+g.Domain))
			}
		}
	}
	slices.Sort(own)
	slices.Sort(given)
	return slices.Compact(append(own, given...))
}

// tcpPort returns the port at which users reach a TCP service, or 0. Any port leads to any service,
// but clients know the service's own, and only that tells that it is a MySQL.
func (g Gateway) tcpPort(s *services.Service) uint32 {
	if own := uint32(s.Port); slices.Contains(g.TCP, own) || slices.Contains(g.MySQL, own) {
		return own
	}
	const usualMySQL = 3306
	if s.Port == usualMySQL {
		return cmp.Or(g.MySQL...)
	}
	return cmp.Or(g.TCP...)
}

// otherAddresses returns how the services without a URL are reached: from outside, and by tasks.
func otherAddresses(of []*services.Service, gateways []Gateway) (tcp, private []string) {
	for _, s := range of {
		if s.TCP || s.Private {
			private = append(private, (&joulev1.Service{Address: s.Address}).PrivateName())
		}
		for _, g := range gateways {
			if port := g.tcpPort(s); s.TCP && !s.Private && port != 0 && g.Domain != "" {
				_, flat := joulev1.ShortAddresses(s.Address, s.Flat)
				tcp = append(tcp, fmt.Sprintf("%s.%s:%d", flat, g.Domain, port))
			}
		}
	}
	slices.Sort(tcp)
	slices.Sort(private)
	return slices.Compact(tcp), slices.Compact(private)
}
