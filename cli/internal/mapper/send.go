package mapper

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Pool says where and how inputs are sent.
type Pool struct {
	URL       string
	Gateways  []string      // as host:port; their hosts are dialled if the URL's name doesn't resolve
	Key       string        // the API key
	InFlight  int           // requests at once
	Command   bool          // a command reads the inputs, so lines get their line end
	Retries   int           // of an input that a worker fails
	KeepGoing bool          // record failures even if no input has succeeded
	TimeLimit time.Duration // of one try on a worker
	QueueWait time.Duration // for how long the gateway may queue a request before that
	Patience  time.Duration // for how long no worker may answer before the map gives up

	Fleet      Fleet         // nil: the workers' hosts are unknown, so none is left
	Workers    int           // how many the pool may have
	StartLimit time.Duration // for how long the map waits for a worker on another host
	Check      *Check        // nil: results aren't checked. It needs a Fleet
	Say        func(string)  // gets events as they happen; may be nil

	// Recorded gets each new record, in any order. The record may still be taken back. Recorded may be nil.
	Recorded func(host string, record json.RawMessage)
	// Noted gets what a Python function prints during a call. It is nil for all other workers.
	Noted func(note []byte)
	// Signer signs a Python function's pickles. It is nil for workers that take none.
	Signer *Signer
	// Image goes into each record, unless it is "". See Map.Image.
	Image string
}

const (
	// lostRetries are the extra retries of an input whose worker disappears. It is usually the host's fault, but the
	// input may also crash each worker that gets it.
	lostRetries   = 3
	retryPause    = 100 * time.Millisecond
	pauseMax      = 2 * time.Second
	retryAfterMax = time.Minute
	probeTimeout  = 5 * time.Second
	errorBytes    = 8000 // of a worker's error that are kept
)

// verdict is what one request says about its input.
type verdict int

const (
	succeeded verdict = iota
	rejected          // a worker says that the input is bad
	failed            // a worker has failed, and another may not
	lost              // the worker went away
	unsent            // no worker got the input, or its answer doesn't count
	busy              // a worker has no room for it now
)

// answer is the outcome of one request.
type answer struct {
	verdict verdict
	err     error         // nil if it succeeded
	lease   uint64        // that answered; 0: none
	host    *host         // of that lease; nil: not known
	took    time.Duration // without the wait at the gateway

	status          int
	header, trailer http.Header
	body            []byte
	exception       json.RawMessage
}

// retryAfter returns the pause that the answer asks for, or 0.
func (a *answer) retryAfter() time.Duration {
	text := a.header.Get("Retry-After")
	wait, _ := time.ParseDuration(text + "s")
	if date, err := http.ParseTime(text); err == nil {
		wait = time.Until(date)
	}
	return min(wait, retryAfterMax)
}

type sender struct {
	Pool
	hosts    *roster
	client   *http.Client
	dialer   net.Dialer
	address  *url.URL
	host     string
	pause    time.Duration
	answered atomic.Int64 // when a worker last answered, in Unix ns
}

func newSender(p Pool, hosts *roster) (*sender, error) {
	address, err := url.Parse(p.URL)
	if err != nil {
		return nil, err
	}
	if p.Say == nil {
		p.Say = func(string) {}
	}
	s := &sender{Pool: p, hosts: hosts, address: address, host: address.Host, pause: retryPause, dialer: net.Dialer{Timeout: 10 * time.Second}}
	if strings.HasSuffix(address.Hostname(), ".localhost") { // loopback by RFC 6761, which not every resolver knows
		address.Host = net.JoinHostPort("localhost", address.Port())
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, MaxIdleConnsPerHost: p.InFlight, IdleConnTimeout: time.Minute,
		DialContext: s.dial, TLSHandshakeTimeout: 10 * time.Second,
		DisableCompression: true, // a gateway attests the bytes that it passes on, and a checked map's requests must look like any map's
	}
	s.client = &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	s.answered.Store(time.Now().UnixNano())
	return s, nil
}

// dial connects to a gateway, or to a proxy. A region may have no DNS records for its domain.
func (s *sender) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := s.dialer.DialContext(ctx, network, address)
	host, port, _ := net.SplitHostPort(address)
	if _, isUnknown := errors.AsType[*net.DNSError](err); !isUnknown || host != s.address.Hostname() {
		return conn, err
	}
	for _, gateway := range s.Gateways {
		host, _, _ = net.SplitHostPort(gateway) // its own port is for hosts
		conn, gatewayErr := s.dialer.DialContext(ctx, network, net.JoinHostPort(host, port))
		if gatewayErr == nil {
			return conn, nil
		}
		err = fmt.Errorf("%w; %w", err, gatewayErr)
	}
	return nil, err
}

// process returns an input's record. An error ends the map, and leaves the input for the next run.
func (s *sender) process(ctx context.Context, in *input, program string) (*record, error) {
	a, err := s.ask(ctx, in, route{})
	if err == nil && a.verdict == succeeded && s.Check != nil && s.hosts.draw(a) {
		a, err = s.decide(ctx, in, a)
	}
	if err != nil {
		return nil, err
	}
	r := newRecord(in)
	r.Program, r.Image = program, s.Image
	if a.lease != 0 {
		r.Lease = leaseNames(a.lease)
	}
	if a.host != nil {
		r.Host = a.host.name
	}
	if a.verdict == succeeded {
		r.setOutput(a.body, strings.HasPrefix(a.header.Get("Content-Type"), "application/json"))
	} else {
		r.Error, r.Exception = a.err.Error(), a.exception
	}
	if s.Recorded != nil {
		s.Recorded(r.Host, encode(r))
	}
	return r, nil
}

// ask sends an input until it has a result or has failed permanently.
func (s *sender) ask(ctx context.Context, in *input, r route) (*answer, error) {
	began := time.Now()
	failures, losses := 0, 0
	for pause := s.pause; ; pause = min(2*pause, pauseMax) {
		a, err := s.tryRoute(ctx, in, &r, began)
		if err != nil {
			return nil, err
		}
		if a.verdict == succeeded {
			return a, s.hosts.rescued(&r, a.host)
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if in.noted == nil || a.verdict == unsent || a.verdict == lost { // a caller gets its own failure
			s.hosts.sayFailure(in, a)
		}
		switch a.verdict {
		case failed, rejected:
			failures++
			r.failedOn(a)
			usedUp := a.verdict == rejected || failures > s.Retries
			if usedUp && s.Retries > 0 && failures <= s.Retries+lostRetries {
				usedUp = !s.hosts.seekSecondOpinion(ctx, &r)
			}
			if usedUp {
				return a, nil
			}
		case lost:
			losses++
			if losses > s.Retries+lostRetries {
				return a, nil
			}
		case unsent, busy:
			r.refusedBy(a)
			if min(time.Since(began), time.Since(time.Unix(0, s.answered.Load()))) > s.Patience {
				return nil, fmt.Errorf("no worker has answered for %v: %w", s.Patience, a.err)
			}
		}
		wait := pause
		if a.verdict == busy {
			wait = max(pause, a.retryAfter())
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

var errOldGateway = errors.New("--check: the gateway ignores which worker a request is for: ask the operator to upgrade it")

// tryRoute makes one request to the workers that a route allows, and accounts for the answer.
func (s *sender) tryRoute(ctx context.Context, in *input, r *route, began time.Time) (*answer, error) {
	only, never := s.hosts.leasesFor(r)
	if r.isCheck() && len(only) == 0 && !s.hosts.expectsSupplier(ctx, r, began) {
		return nil, errNoSupplier
	}
	a := s.try(ctx, in, r.avoid, only, never)
	if a.lease == 0 {
		return a, nil
	}
	if s.Check != nil && (slices.Contains(never, a.lease) || len(only) > 0 && !slices.Contains(only, a.lease)) {
		return nil, errOldGateway
	}
	a.host = s.hosts.hostOf(ctx, a.lease)
	if err := s.hosts.admit(r, a); err != nil {
		return &answer{verdict: unsent, err: err}, nil
	}
	if a.verdict != busy {
		s.answered.Store(time.Now().UnixNano())
	}
	return a, nil
}

// try makes one request.
func (s *sender) try(ctx context.Context, in *input, avoid uint64, only, never []uint64) *answer {
	limited, cancel := context.WithTimeout(ctx, s.TimeLimit+s.QueueWait)
	defer cancel()
	var connected atomic.Bool
	limited = httptrace.WithClientTrace(limited, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	req, err := s.request(limited, in)
	if err != nil {
		return &answer{verdict: rejected, err: err}
	}
	if avoid != 0 {
		req.Header.Set("Joule-Avoid", leaseNames(avoid))
	}
	if len(only) > 0 {
		req.Header.Set("Joule-Only", leaseNames(only...))
	}
	if len(never) > 0 {
		req.Header.Set("Joule-Never", leaseNames(never...))
	}
	a, began := &answer{}, time.Now()
	resp, err := s.client.Do(req)
	if err == nil {
		err = s.readBody(resp, in, a)
		_ = resp.Body.Close()
		a.status, a.header, a.trailer = resp.StatusCode, resp.Header, resp.Trailer
		a.lease, _ = strconv.ParseUint(strings.TrimPrefix(a.header.Get("Joule-Instance"), "L"), 10, 64)
		waited, _ := time.ParseDuration(a.header.Get("Joule-Waited-Ms") + "ms")
		a.took = max(time.Since(began)-waited, 0)
	}
	overdue := errors.Is(err, context.DeadlineExceeded) || err != nil && a.took >= s.TimeLimit
	switch {
	case err != nil && !connected.Load():
		a.verdict, a.err = unsent, err
	case err != nil && !s.gatewayAnswers(ctx): // a balancer accepts connections even while its gateways are down
		a.verdict, a.err = unsent, err
	case overdue || a.header.Get("Joule-Error") == "time-limit":
		a.verdict, a.err = failed, fmt.Errorf("no result within the time limit of %v", s.TimeLimit)
	case err != nil:
		a.verdict, a.err = lost, fmt.Errorf("the connection broke: %w", err)
	default:
		a.verdict, a.err = s.judge(resp, a)
	}
	return a
}

// judge returns what a complete response says about its input.
func (s *sender) judge(resp *http.Response, a *answer) (verdict, error) {
	switch code := resp.StatusCode; {
	case a.lease == 0 && isProxyRefusal(resp):
		return rejected, fmt.Errorf("%s: %s", resp.Status, excerpt(a.body))
	case a.lease == 0:
		return gatewayVerdict(resp.Header.Get("Joule-Error")), fmt.Errorf("%s: %s", resp.Status, excerpt(a.body))
	case len(a.body) > bodyBytesMax:
		return rejected, fmt.Errorf("the result is larger than %d MiB", bodyBytesMax>>20)
	case code >= 200 && code < 300:
		return succeeded, nil
	case code == http.StatusTooManyRequests, code == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != "":
		return busy, s.workerError(resp.Status, a.body)
	case code >= 500 || code == http.StatusRequestTimeout:
		return failed, s.workerError(resp.Status, a.body)
	}
	return rejected, s.workerError(resp.Status, a.body)
}

// leaseNames writes leases as the gateway and the other commands do.
func leaseNames(leases ...uint64) string {
	names := make([]string, len(leases))
	for i, lease := range leases {
		names[i] = fmt.Sprint("L", lease)
	}
	return strings.Join(names, ",")
}

// gatewayAnswers sends `OPTIONS *`, which reaches no worker.
func (s *sender) gatewayAnswers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	probe := &http.Request{Method: http.MethodOptions, Host: s.host, URL: &url.URL{Scheme: s.address.Scheme, Host: s.address.Host, Opaque: "*"}}
	resp, err := s.client.Do(probe.WithContext(ctx))
	if err != nil {
		return false
	}
	_ = resp.Body.Close()
	return true
}

// bodyOf returns an input as a worker gets it.
func (s *sender) bodyOf(in *input) []byte {
	if s.Command && in.file == "" {
		return append(slices.Clip(in.body), '\n')
	}
	return in.body
}

func (s *sender) request(ctx context.Context, in *input) (*http.Request, error) {
	body := s.bodyOf(in)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.address.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if s.Signer != nil {
		if err := s.Signer.signPickle(req.Header, body); err != nil {
			return nil, err
		}
	}
	req.Host = s.host
	req.Header.Set("Authorization", "Bearer "+s.Key)
	req.Header.Set("Content-Type", in.contentType())
	// This lets the gateway reuse its connections to the workers, and repeat the request if one is lost.
	req.Header.Set("Idempotency-Key", rand.Text())
	req.Header.Set("User-Agent", "joule-map")
	req.Header.Set("Joule-Time-Limit", s.TimeLimit.String())
	if s.Check != nil { // any answer may become evidence
		req.Header.Set(joulev1.AttestHeader, "1")
	}
	return req, nil
}

// isProxyRefusal reports whether something before the gateway has refused this input for its size.
func isProxyRefusal(resp *http.Response) bool {
	return resp.StatusCode == http.StatusRequestEntityTooLarge && resp.Header.Get("Joule-Error") == ""
}

// gatewayVerdict judges a refusal by the code in its Joule-Error header.
func gatewayVerdict(code string) verdict {
	switch code {
	case "not-repeated", "bad-request", "client-stalled", "internal-error":
		return lost
	}
	return unsent
}

func (s *sender) workerError(status string, body []byte) error {
	text := excerpt(body)
	if !s.Command || text == "" { // a command's error names its exit code
		text = strings.TrimSuffix(status+": "+text, ": ")
	}
	return errors.New(text)
}

func excerpt(body []byte) string {
	return strings.ToValidUTF8(string(bytes.TrimSpace(body[:min(len(body), errorBytes)])), "?")
}
