package signup

import (
	"fmt"
	"testing"
	"time"
)

func TestLimits(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		from, email string // with a counter
		want        int
	}{
		"one mailbox":      {"192.0.2.%d:1", "Ann+%d@example.com", mailsPerAddress},
		"one IPv6 network": {"[2001:db8::%x]:1", "user%d@example.com", mailsPerNetwork},
		"everybody":        {"[2001:db8:%x::1]:1", "user%d@example.com", mailsInAll},
	} {
		var l limits
		allowed := 0
		for i := range 250 {
			if l.allowMail(fmt.Sprintf(c.from, i), fmt.Sprintf(c.email, i), now) {
				allowed++
			}
		}
		if allowed != c.want {
			t.Errorf("%s: got %d mails, want %d", name, allowed, c.want)
		}
		if !l.allowMail(fmt.Sprintf(c.from, 0), fmt.Sprintf(c.email, 0), now.Add(time.Hour)) {
			t.Errorf("%s: refused an hour later", name)
		}
	}
}
