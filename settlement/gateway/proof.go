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
	// proofLasts is how long DNS isn't asked again for a name that leads somewhere, and
	// noProofLasts for one that doesn't.
	proofLasts   = 10 * time.Minute
	noProofLasts = 5 * time.Second
	// proofWait is how long DNS may take for one record; a chain of aliases gets twice that.
	proofWait = 3 * time.Second
	// aliasesMax is how far a chain of aliases is followed.
	aliasesMax = 16
	// leadsMax bounds what is remembered of one name.
	leadsMax = 64
	// proofRecord is where a name says in text whose it is, if it can't be an alias.
	proofRecord = "_joule."
)

// proofs are what DNS says of customers' own names: any job can ask for one, and who owns it
// says by its records to which service it belongs. It is safe for concurrent use.
type proofs struct {
	resolver Resolver
	panics   *panics

	mu    sync.Mutex
	names map[string]*proof // that some service asks for
}

type proof struct {
	leads []string // names that may be addresses of services, the nearest first
	until time.Time
	asked chan struct{} // closed with the answer; nil: DNS isn't being asked
}

// of returns the addresses that a name leads to. What was known lasts while DNS is asked
// again, and for as long as it doesn't answer.
func (p *proofs) of(name string) []string {
	p.mu.Lock()
	r := p.names[name]
	if r == nil {
		r = &proof{}
		p.names[name] = r
	}
	if time.Now().After(r.until) && r.asked == nil {
		r.asked = make(chan struct{})
		go p.ask(name, r)
	}
	leads, asked := r.leads, r.asked
	p.mu.Unlock()
	if len(leads) > 0 || asked == nil {
		return leads
	}
	<-asked
	p.mu.Lock()
	defer p.mu.Unlock()
	return r.leads
}

func (p *proofs) ask(name string, r *proof) {
	var texts []string
	var textErr error
	var asking sync.WaitGroup
	asking.Go(func() { texts, textErr = p.texts(name) })
	leads, aliasErr := p.aliases(name)
	asking.Wait()
	for _, t := range texts {
		leads = append(leads, plainName(t))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	close(r.asked)
	r.asked = nil
	incomplete := unanswered(aliasErr) || unanswered(textErr)
	for _, known := range r.leads {
		if incomplete && !slices.Contains(leads, known) {
			leads = append(leads, known)
		}
	}
	r.leads, r.until = leads[:min(len(leads), leadsMax)], time.Now().Add(proofLasts)
	if len(leads) == 0 || incomplete {
		r.until = time.Now().Add(noProofLasts)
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
		if next = plainName(next); err != nil || next == "" || next == name || slices.Contains(chain, next) {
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

// unanswered tells "there is none" from "could not ask".
func unanswered(err error) bool {
	var said *net.DNSError
	return err != nil && (!errors.As(err, &said) || !said.IsNotFound)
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
