package image

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/joulecloud/joule/driver/machine"
)

// busyError is a registry's answer that it can't serve now: 429 or 503.
type busyError struct {
	after time.Duration // it asks to be left alone for so long; 0: it doesn't say
	err   error         // its words
}

func (e *busyError) Error() string {
	if e.after > 0 {
		return fmt.Sprintf("%v (it asks to come again in %v)", e.err, e.after)
	}
	return e.err.Error()
}

func (e *busyError) Unwrap() error { return e.err }

// checkBusy makes an error of a busy registry's answer, since what the caller does
// depends on a header that others don't pass on.
func checkBusy(resp *http.Response) error {
	if resp.StatusCode != http.StatusTooManyRequests && resp.StatusCode != http.StatusServiceUnavailable {
		return nil
	}
	after := retryAfter(resp.Header.Get("Retry-After"), time.Now())
	err := transport.CheckError(resp, http.StatusOK)
	return &busyError{after, errors.Join(err, resp.Body.Close())}
}

// retryAfter reads the header of that name: seconds, or a date.
func retryAfter(text string, now time.Time) time.Duration {
	if n, err := strconv.ParseUint(text, 10, 31); err == nil {
		return time.Duration(n) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		return max(at.Sub(now).Round(time.Second), 0)
	}
	return 0
}

// MayPass says whether a pull has failed for a reason that may be gone at the next
// try: the registry was busy, broken or out of reach.
func MayPass(err error) bool {
	var denied *deniedError
	if errors.As(err, &denied) {
		return false
	}
	var busy *busyError
	var network net.Error // a timeout's, too
	var answer *transport.Error
	return errors.As(err, &busy) || errors.As(err, &network) || errors.Is(err, errSilent) ||
		errors.As(err, &answer) && (answer.StatusCode >= 500 || answer.StatusCode == http.StatusRequestTimeout)
}

// askRegistry is fromRegistry, again and again while the registry is busy or broken
// and the pull has time. Where there is an image to fall back on, it is asked once.
func (s *Store) askRegistry(ctx context.Context, f *flight, ref Ref, known string) (*manifest, error) {
	fallback := known != ""
	for try, wait := 1, s.retry; ; try++ {
		m, err := s.cfg.fromRegistry(ctx, ref, known)
		if err == nil || fallback || ctx.Err() != nil || !MayPass(err) {
			return m, s.cfg.withoutPassword(ref.registry.Context(), err)
		}
		var busy *busyError
		pause := wait
		if errors.As(err, &busy) {
			pause = max(pause, busy.after)
		} else if try >= triesInVain {
			return nil, err
		}
		if !f.await(ctx, pause, err) {
			return nil, err
		}
		wait = min(2*wait, retryWaitMax*s.retry)
	}
}

// await waits before a registry is asked again. false: nobody waits for the pull
// that long.
func (f *flight) await(ctx context.Context, pause time.Duration, why error) bool {
	f.trouble.Store(&why)
	if until := f.until.Load(); until != 0 && time.Now().Add(pause).UnixNano() > until {
		return false
	}
	return machine.Sleep(ctx, pause)
}

// waitsUntil notes that somebody waits for the pull until ctx ends. Once one waits
// without an end, the pull has none.
func (f *flight) waitsUntil(ctx context.Context) {
	deadline, ok := ctx.Deadline()
	switch {
	case !ok:
		f.until.Store(forever)
	case f.until.Load() < deadline.UnixNano():
		f.until.Store(deadline.UnixNano())
	}
}

// forever is a deadline that doesn't come.
const forever = 1<<63 - 1

// gaveUp is why a caller doesn't wait any longer, with what held the pull up.
func (f *flight) gaveUp(cause error) error {
	if why := f.trouble.Load(); why != nil {
		return fmt.Errorf("%w; the registry said last: %w", cause, *why)
	}
	return cause
}
