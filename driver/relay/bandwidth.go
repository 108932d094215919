package relay

import (
	"context"

	"golang.org/x/time/rate"
)

// bandwidth limits all users' connections together, in each direction. The zero value has no limit.
type bandwidth struct{ fromUsers, toUsers *rate.Limiter }

func newBandwidth(bytesPerSecond int64) bandwidth {
	if bytesPerSecond == 0 {
		return bandwidth{}
	}
	limit, burst := rate.Limit(bytesPerSecond), int(bytesPerSecond/10)+1
	return bandwidth{rate.NewLimiter(limit, burst), rate.NewLimiter(limit, burst)}
}

// wait holds a stream up until the bytes that it has just carried are within the limit.
func (b bandwidth) wait(fromUsers, toUsers int) {
	waitFor(b.fromUsers, fromUsers)
	waitFor(b.toUsers, toUsers)
}

func waitFor(limiter *rate.Limiter, bytes int) {
	for limiter != nil && bytes > 0 {
		n := min(bytes, limiter.Burst())
		_ = limiter.WaitN(context.Background(), n) // it fails only beyond the burst
		bytes -= n
	}
}
