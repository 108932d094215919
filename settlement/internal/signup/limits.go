package signup

import (
	"net/netip"
	"strings"
	"sync"
	"time"
)

// What one server allows in an hour.
const (
	triesPerNetwork = 30 // names that a visitor may ask for
	mailsPerNetwork = 5
	mailsPerAddress = 2
	mailsInAll      = 200
	countersMax     = 100_000
)

// limits counts sign-ups in the current hour. The zero value has counted none.
type limits struct {
	mu     sync.Mutex
	since  time.Time
	counts map[string]int
}

func (l *limits) allowTry(from string, now time.Time) bool {
	return l.take(now, map[string]int{"try " + network(from): triesPerNetwork})
}

func (l *limits) allowMail(from, email string, now time.Time) bool {
	return l.take(now, map[string]int{"mail " + network(from): mailsPerNetwork, "to " + mailbox(email): mailsPerAddress, "all": mailsInAll})
}

// take counts one against each of the limits, unless one of them is reached.
func (l *limits) take(now time.Time, most map[string]int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.since) >= time.Hour {
		l.since, l.counts = now, map[string]int{}
	}
	for key := range most {
		if l.counts[key] >= most[key] || len(l.counts) >= countersMax {
			return false
		}
	}
	for key := range most {
		l.counts[key]++
	}
	return true
}

// network returns a visitor's IPv4 address or IPv6 network, since one machine can have a whole /64.
func network(from string) string {
	at, _ := netip.ParseAddrPort(from)
	addr := at.Addr().Unmap()
	if addr.Is6() {
		return netip.PrefixFrom(addr, 64).Masked().String()
	}
	return addr.String()
}

// mailbox removes what most providers ignore in an address: letter case, and a tag after a plus sign.
func mailbox(email string) string {
	user, domain, _ := strings.Cut(strings.ToLower(email), "@")
	user, _, _ = strings.Cut(user, "+")
	return user + "@" + domain
}
