package cashier

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"
)

const (
	callPatience  = 10 * time.Second // for which one call is repeated; then its desk backs off
	backOffMax    = 5 * time.Minute
	retryAfterMax = time.Hour
)

// RateLimit is a provider's answer that the cashier asks too often.
type RateLimit struct {
	Cause      error
	RetryAfter time.Duration // 0: the provider doesn't say
}

func (e *RateLimit) Error() string { return e.Cause.Error() }

// NewRateLimit reads the header Retry-After, which has seconds or a date.
func NewRateLimit(cause error, header http.Header) *RateLimit {
	text := header.Get("Retry-After")
	var wait time.Duration
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		wait = time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		wait = time.Until(at)
	}
	return &RateLimit{Cause: cause, RetryAfter: min(max(wait, 0), retryAfterMax)}
}

// BackOff repeats a call that fails with a RateLimit, after growing pauses, for a few seconds.
func BackOff(ctx context.Context, call func() error) error {
	end := time.Now().Add(callPatience)
	for pause := 250 * time.Millisecond; ; pause *= 2 {
		err := call()
		limit, limited := errors.AsType[*RateLimit](err)
		if !limited {
			return err
		}
		pause = max(pause, limit.RetryAfter)
		if time.Until(end) < pause {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(pause):
		}
	}
}
