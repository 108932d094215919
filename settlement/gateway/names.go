package gateway

import (
	"log/slog"
	"net"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// RequireDNSProof routes a customer's own domain to a service only if its DNS records name
// that service. Without it, the oldest pool that claims a domain gets it. Call it before
// any other method.
func (t *Table) RequireDNSProof(r Resolver) {
	if system, ok := r.(*net.Resolver); ok {
		r = stepResolver{system}
	}
	t.proofs = &proofs{resolver: r, panics: &panics{log: slog.Default()}, names: map[string]*proof{}}
}

// lookup returns the service that may answer for a host name, or nil. If proofs are on, a name
// outside the gateway's domain must also point to one of the service's addresses in DNS.
func (t *Table) lookup(name string) *service {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	t.mu.RLock()
	claims := make([]*service, 0, 1)
	for _, id := range t.names[name] {
		claims = append(claims, t.services[id])
	}
	t.mu.RUnlock()
	if len(claims) == 0 {
		return nil
	}
	if t.proofs == nil || strings.HasSuffix(name, t.domain) {
		return claims[0]
	}
	for _, lead := range t.proofs.targets(name) {
		address, ours := strings.CutSuffix(lead, t.domain)
		for _, s := range claims {
			if ours && slices.Contains(s.addresses(), address) {
				return s
			}
		}
	}
	return nil
}

// Serves says whether a service has that name.
func (t *Table) Serves(name string) bool { return t.lookup(name) != nil }

// Certifies says whether a name is worth a certificate of its own. Authorities limit the
// certificates below one domain, so only one of a service's two addresses is, and its short form.
func (t *Table) Certifies(name string) bool {
	name = plainName(name)
	s := t.lookup(name)
	if s == nil || !strings.HasSuffix(name, t.domain) {
		return s != nil
	}
	for _, address := range s.addresses() {
		if !slices.ContainsFunc(strings.Split(address, "."), reservedLabel) {
			short, _ := joulev1.ShortAddresses(address, "")
			return name == address+t.domain || name == short+t.domain
		}
	}
	return false
}

// reservedLabel says whether a label has -- as its third and fourth characters without being an
// internationalized one. RFC 5890 reserves these, and authorities refuse them.
func reservedLabel(label string) bool {
	return len(label) >= 4 && label[2:4] == "--" && label[:2] != "xn"
}

// addresses are the service's names below the gateways' domain, without that domain.
func (s *service) addresses() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	short, shortFlat := joulev1.ShortAddresses(s.spec.Address, s.spec.FlatAddress)
	return []string{s.spec.Address, s.spec.FlatAddress, short, shortFlat}
}
