// Package presigned sends S3 requests that the servers have signed, for hosts and customers without the bucket's key.
package presigned

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/joulecloud/joule/internal/bucket"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	stallMax               = 2 * time.Minute  // without a byte in either direction
	silenceMin             = 40 * time.Second // before Link.Delayed is told of it
	backoffMin, backoffMax = 200 * time.Millisecond, 15 * time.Second
)

// BurstBytes may pass a Bandwidth at once.
const BurstBytes = 64 << 10

// Signer has a server presign requests. It waits for a server, so its errors are final.
type Signer func(context.Context, []*joulev1.BucketRequest) (*joulev1.SignBucketRequestsResponse, error)

// Link is the way to a bucket.
type Link struct {
	// Transport reaches the bucket. Without roots, it trusts the system's CAs.
	Transport func(roots *x509.CertPool) http.RoundTripper
	Bandwidth Bandwidth
	Patience  time.Duration // how long a failing request is repeated
	StallMax  time.Duration // how long a request may move no byte; 0: stallMax
	// ReuseSignature is how long repetitions share a signature. Each one for a volume counts against the quota.
	ReuseSignature time.Duration
	// RepeatsRefusals is for a bucket whose operator may still fix its key or its policy.
	RepeatsRefusals bool
	// Delayed is told again and again of a request that has failed or been silent since some time. The cause is nil
	// once that request succeeds. Delayed may be nil.
	Delayed func(since time.Time, cause error)
}

// Client sends requests that the servers have signed.
type Client struct {
	Link
	signer Signer
	wanted chan *signature
}

// signature is a request on its way to the servers. The other fields are set once ready is closed.
type signature struct {
	request *joulev1.BucketRequest
	ready   chan struct{}

	signed    *joulev1.SignedBucketRequest
	transport http.RoundTripper
	err       error
}

// NewClient returns a client that works until ctx ends.
func NewClient(ctx context.Context, link Link, signer Signer) *Client {
	c := &Client{Link: link, signer: signer, wanted: make(chan *signature, bucket.BatchMax)}
	go c.signAll(ctx)
	return c
}

// signAll makes one call to the servers at a time, for all requests that wait.
func (c *Client) signAll(ctx context.Context) {
	var transport http.RoundTripper
	for {
		var batch []*signature
		select {
		case first := <-c.wanted:
			batch = append(batch, first)
		case <-ctx.Done():
			return
		}
		for len(c.wanted) > 0 && len(batch) < bucket.BatchMax {
			batch = append(batch, <-c.wanted)
		}
		resp, err := c.signBatch(ctx, batch)
		if err == nil && transport == nil {
			transport = c.Transport(rootsOf(resp.CaPem))
		}
		for i, s := range batch {
			s.transport, s.err = transport, err
			if err == nil {
				s.signed = resp.Requests[i]
			}
			close(s.ready)
		}
	}
}

func (c *Client) signBatch(ctx context.Context, batch []*signature) (*joulev1.SignBucketRequestsResponse, error) {
	var wanted []*joulev1.BucketRequest
	for _, s := range batch {
		wanted = append(wanted, s.request)
	}
	resp, err := c.signer(ctx, wanted)
	if err != nil {
		return nil, finalError{err}
	}
	if len(resp.GetRequests()) != len(batch) {
		return nil, Finalf("the server signed %d of %d requests", len(resp.GetRequests()), len(batch))
	}
	return resp, nil
}

func rootsOf(pem string) *x509.CertPool {
	if pem == "" {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(pem)) // if it has none, the handshake says so
	return roots
}

func (c *Client) sign(ctx context.Context, request *joulev1.BucketRequest) (*signature, error) {
	s := &signature{request: request, ready: make(chan struct{})}
	select {
	case c.wanted <- s:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	select {
	case <-s.ready:
		return s, s.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Call is a request to the bucket.
type Call struct {
	Request *joulev1.BucketRequest
	Header  http.Header
	Body    []byte
	// Receive reads a successful response. The keys in a listing begin with prefix.
	Receive func(resp *http.Response, prefix string) error
}

// tries is what one try of a call leaves to the next.
type tries struct {
	failingSince time.Time
	signature    *signature
	signedAt     time.Time
}

// Do repeats a call until it succeeds, is refused, or has failed for too long.
func (c *Client) Do(ctx context.Context, call Call) error {
	var past tries
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		err := c.try(ctx, call, &past)
		if !past.failingSince.IsZero() && c.Delayed != nil {
			c.Delayed(past.failingSince, err)
		}
		if err == nil || !c.repeats(err) {
			return err
		}
		if past.failingSince.IsZero() {
			past.failingSince = time.Now()
		}
		if time.Since(past.failingSince) > c.Patience {
			return Finalf("gave up after %v: %w", c.Patience, err)
		}
		select {
		case <-time.After(backoff):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (c *Client) repeats(err error) bool {
	if c.RepeatsRefusals && errors.As(err, new(*bucket.Refusal)) {
		return true
	}
	return !IsFinal(err) && !errors.Is(err, ErrUploadGone)
}

// watchSilence calls Delayed whenever the returned timer runs out, until ctx ends.
func (c *Client) watchSilence(ctx context.Context, failingSince time.Time) *time.Timer {
	silence := time.NewTimer(silenceMin)
	go func() {
		for c.Delayed != nil {
			select {
			case <-silence.C:
				silence.Reset(silenceMin)
				c.Delayed(cmp.Or(failingSince, time.Now().Add(-silenceMin)), errors.New("the bucket or the servers don't answer"))
			case <-ctx.Done():
				return
			}
		}
	}()
	return silence
}

// Try makes a call once.
func (c *Client) Try(ctx context.Context, call Call) error { return c.try(ctx, call, &tries{}) }

func (c *Client) try(ctx context.Context, call Call, past *tries) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := c.watchSilence(ctx, past.failingSince)
	if time.Since(past.signedAt) >= c.ReuseSignature {
		signed, err := c.sign(ctx, call.Request)
		if err != nil {
			return err
		}
		past.signature, past.signedAt = signed, time.Now()
	}
	s := past.signature
	stall := cmp.Or(c.StallMax, stallMax)
	watchdog := time.AfterFunc(stall, func() { cancel(fmt.Errorf("no data was transferred for %v", stall)) })
	defer watchdog.Stop()
	resetTimers := func() {
		watchdog.Reset(stall)
		silence.Reset(silenceMin)
	}

	req, err := http.NewRequestWithContext(ctx, s.signed.Method, s.signed.Url, nil)
	if err != nil {
		return Finalf("the server signed a bad URL: %w", errors.Unwrap(err)) // without the signature
	}
	maps.Copy(req.Header, call.Header)
	for name, value := range s.signed.Headers {
		req.Header.Set(name, value)
	}
	if req.Header.Get("Content-MD5") == "" && (len(call.Body) > 0 || req.Method == http.MethodPut) {
		req.Header.Set("Content-MD5", bucket.ContentMD5(call.Body))
	}
	if len(call.Body) > 0 {
		req.Body, req.ContentLength = watched{io.NopCloser(bytes.NewReader(call.Body)), ctx, c.Bandwidth.up, resetTimers}, int64(len(call.Body))
	}
	resp, err := s.transport.RoundTrip(req) // follows no redirect
	if errors.Is(err, fs.ErrPermission) || errors.As(err, new(*tls.CertificateVerificationError)) {
		return finalError{err}
	}
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	resp.Body = watched{resp.Body, ctx, c.Bandwidth.down, resetTimers}
	if resp.StatusCode >= http.StatusMultipleChoices {
		return refusalOf(resp)
	}
	return call.Receive(resp, s.signed.Prefix)
}

// Bandwidth is the supplier's limit, which all tasks' transfers share. The zero value has none.
type Bandwidth struct{ up, down *rate.Limiter }

// NewBandwidth returns a limit in bytes per second in each direction; with 0, none.
func NewBandwidth(bytes int64) Bandwidth {
	if bytes == 0 {
		return Bandwidth{}
	}
	return Bandwidth{rate.NewLimiter(rate.Limit(bytes), BurstBytes), rate.NewLimiter(rate.Limit(bytes), BurstBytes)}
}

// watched keeps a body within a limit, and resets two timers at each read.
type watched struct {
	io.ReadCloser
	ctx         context.Context
	limit       *rate.Limiter // nil: none
	resetTimers func()
}

func (w watched) Read(p []byte) (int, error) {
	w.resetTimers()
	if w.limit == nil {
		return w.ReadCloser.Read(p)
	}
	n, err := w.ReadCloser.Read(p[:min(len(p), BurstBytes)])
	if waitErr := w.limit.WaitN(w.ctx, n); waitErr != nil {
		return n, waitErr
	}
	return n, err
}

// Refusals that callers tell apart.
var (
	ErrUploadGone = errors.New("the bucket no longer knows the upload")
	ErrChanged    = Finalf("the objects changed while they were copied")
)

// finalError is a failure that no repetition fixes.
type finalError struct{ error }

func (f finalError) Unwrap() error { return f.error }

// Final marks a failure that no repetition fixes.
func Final(err error) error { return finalError{err} }

// Finalf is Final for a new error.
func Finalf(format string, args ...any) error { return finalError{fmt.Errorf(format, args...)} }

// IsFinal reports whether an error is marked as final.
func IsFinal(err error) bool { return errors.As(err, new(finalError)) }

// refusalOf reads an error response. The error is final unless another try may succeed.
func refusalOf(resp *http.Response) error {
	err := bucket.RefusalOf(resp)
	switch {
	case err.Code == "NoSuchUpload":
		return ErrUploadGone
	case err.Status == http.StatusPreconditionFailed:
		return ErrChanged
	case err.IsTransient():
		return err
	}
	return finalError{err}
}
