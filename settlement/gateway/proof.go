package gateway

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// proofTTL is how long a name's DNS proof is cached, and noProofTTL how long its absence
	// is.
	proofTTL   = 10 * time.Minute
	noProofTTL = 5 * time.Second
	// proofWait is how long DNS may take for one record; a chain of aliases gets twice that.
	proofWait = 3 * time.Second
	// aliasesMax is how far a chain of aliases is followed.
	aliasesMax = 16
	// targetsMax bounds what is remembered of one name.
	targetsMax = 64
	// proofRecord prefixes the TXT record for names that can't have a CNAME.
	proofRecord = "_joule."
)

// proofs caches the DNS records of customers' own domains. Any job can claim a domain; its
// owner's records decide which service gets it. It is safe for concurrent use.
type proofs struct {
	resolver Resolver
	panics   *panics

	mu    sync.Mutex
	names map[string]*proof // that some service asks for
}

type proof struct {
	targets   []string // the names that its records point to, the nearest first
	until     time.Time
	resolving chan struct{} // closed when the running look-up ends; nil: none runs
}

// targets returns the names that a domain's CNAME and TXT records point to. It serves
// cached ones during a refresh and while DNS is down.
func (p *proofs) targets(name string) []string {
	p.mu.Lock()
	r := p.names[name]
	if r == nil {
		r = &proof{}
		p.names[name] = r
	}
	if time.Now().After(r.until) && r.resolving == nil {
		r.resolving = make(chan struct{})
		go p.refresh(name, r)
	}
	targets, asked := r.targets, r.resolving
	p.mu.Unlock()
	if len(targets) > 0 || asked == nil {
		return targets
	}
	<-asked
	p.mu.Lock()
	defer p.mu.Unlock()
	return r.targets
}

func (p *proofs) refresh(name string, r *proof) {
	var texts []string
	var textErr error
	var asking sync.WaitGroup
	asking.Go(func() { texts, textErr = p.texts(name) })
	targets, aliasErr := p.aliases(name)
	asking.Wait()
	for _, t := range texts {
		targets = append(targets, plainName(t))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	close(r.resolving)
	r.resolving = nil
	incomplete := isLookupFailure(aliasErr) || isLookupFailure(textErr)
	for _, known := range r.targets {
		if incomplete && !slices.Contains(targets, known) {
			targets = append(targets, known)
		}
	}
	r.targets, r.until = targets[:min(len(targets), targetsMax)], time.Now().Add(proofTTL)
	if len(targets) == 0 || incomplete {
		r.until = time.Now().Add(noProofTTL)
	}
}

// aliases returns every name in the chain of CNAME records that begins at name. The service's
// address may be anywhere in it: customers have aliases before it, and operators after it.
func (p *proofs) aliases(name string) (chain []string, err error) {
	defer p.panics.catch(&err)
	ctx, cancel := context.WithTimeout(context.Background(), 2*proofWait)
	defer cancel()
	for next := name; len(chain) < aliasesMax; {
		next, err = p.resolver.LookupCNAME(ctx, next+".")
		next = plainName(next)
		if err != nil || next == "" || next == name || slices.Contains(chain, next) {
			break
		}
		chain = append(chain, next)
	}
	return chain, err
}

func (p *proofs) texts(name string) (_ []string, err error) {
	defer p.panics.catch(&err)
	ctx, cancel := context.WithTimeout(context.Background(), proofWait)
	defer cancel()
	return p.resolver.LookupTXT(ctx, proofRecord+name+".")
}

// isLookupFailure reports whether a DNS error is something other than "no such record".
func isLookupFailure(err error) bool {
	var dnsErr *net.DNSError
	return err != nil && (!errors.As(err, &dnsErr) || !dnsErr.IsNotFound)
}

// forget drops a name that no service asks for any more.
func (p *proofs) forget(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.names, name)
}

func plainName(s string) string {
	return strings.ToLower(strings.TrimSuffix(strings.TrimSpace(s), "."))
}
