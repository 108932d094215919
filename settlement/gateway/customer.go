package gateway

import (
	"sync"

	"golang.org/x/time/rate"
)

// customer holds the quotas that one customer's services share on this gateway.
type customer struct {
	limits *Limits

	mu      sync.Mutex
	waiting int
	kept    int64                     // bytes of bodies
	rates   map[keyHash]*rate.Limiter // of its API keys
}

// acquireQueueSlot reserves a place for a waiting request; false if the quota is used up.
func (c *customer) acquireQueueSlot() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting >= c.limits.Waiting {
		return false
	}
	c.waiting++
	return true
}

func (c *customer) releaseQueueSlot() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting--
}

// reserveBytes reserves n bytes for buffered bodies, or releases them if n is negative;
// false if the quota is used up.
func (c *customer) reserveBytes(n int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n > 0 && c.kept+int64(n) > c.limits.KeptBytes {
		return false
	}
	c.kept += int64(n)
	return true
}
