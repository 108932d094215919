package mapper

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"
)

// Pool says where and how inputs are sent.
type Pool struct {
	URL       string
	Key       string        // the API key
	InFlight  int           // requests at once
	Command   bool          // a command reads the inputs, so lines get their line end
	Retries   int           // of an input that a worker fails
	TimeLimit time.Duration // of one request
	Patience  time.Duration // for how long no worker may answer before the map gives up
}

const (
	// lostRetries are the extra retries of an input whose worker disappears. It is usually the host's fault, but the
	// input may also crash each worker that gets it.
	lostRetries  = 3
	retryPause   = 100 * time.Millisecond
	pauseMax     = 2 * time.Second
	probeTimeout = 5 * time.Second
	errorBytes   = 2000 // of a worker's error that are kept
)

// verdict is what one request says about its input.
type verdict int

const (
	succeeded verdict = iota
	rejected          // a worker says that the input is bad
	failed            // a worker has failed, and another may not
	lost              // the worker went away
	unsent            // no worker got the input
)

type sender struct {
	Pool
	client   *http.Client
	address  *url.URL
	host     string
	pause    time.Duration
	answered atomic.Int64 // when a worker last answered, in Unix ns
}

func newSender(p Pool) (*sender, error) {
	address, err := url.Parse(p.URL)
	if err != nil {
		return nil, err
	}
	s := &sender{Pool: p, address: address, host: address.Host, pause: retryPause}
	if strings.HasSuffix(address.Hostname(), ".localhost") { // loopback by RFC 6761, which not every resolver knows
		address.Host = net.JoinHostPort("localhost", address.Port())
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, MaxIdleConnsPerHost: p.InFlight, IdleConnTimeout: time.Minute,
		DialContext: (&net.Dialer{Timeout: 10 * time.Second}).DialContext, TLSHandshakeTimeout: 10 * time.Second}
	s.client = &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	s.answered.Store(time.Now().UnixNano())
	return s, nil
}

// process sends an input until it has a result or has failed permanently. An error ends the map, and leaves the
// input for the next run.
func (s *sender) process(ctx context.Context, in *input) (*record, error) {
	r := newRecord(in)
	began := time.Now()
	failures, losses, avoid := 0, 0, ""
	for pause := s.pause; ; pause = min(2*pause, pauseMax) {
		v, worker, err := s.try(ctx, in, r, avoid)
		if v == succeeded {
			return r, nil
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		switch v {
		case failed:
			failures++
			avoid = worker
		case lost:
			losses++
		case unsent:
			if min(time.Since(began), time.Since(time.Unix(0, s.answered.Load()))) > s.Patience {
				return nil, fmt.Errorf("no worker has answered for %v: %w", s.Patience, err)
			}
		}
		if v == rejected || failures > s.Retries || losses > s.Retries+lostRetries {
			r.Error = err.Error()
			return r, nil
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// try makes one request, and stores a result in r. It returns the worker that answered, if any.
func (s *sender) try(ctx context.Context, in *input, r *record, avoid string) (_ verdict, worker string, _ error) {
	limited, cancel := context.WithTimeout(ctx, s.TimeLimit)
	defer cancel()
	var connected atomic.Bool
	limited = httptrace.WithClientTrace(limited, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	req, err := s.request(limited, in, avoid)
	if err != nil {
		return rejected, "", err
	}
	var body []byte
	resp, err := s.client.Do(req)
	if err == nil {
		worker = resp.Header.Get("Joule-Instance")
		body, err = io.ReadAll(io.LimitReader(resp.Body, bodyBytesMax+1))
		_ = resp.Body.Close()
	}
	switch {
	case err != nil && !connected.Load():
		return unsent, "", err
	case err != nil && !s.gatewayAnswers(ctx): // a balancer accepts connections even while its gateways are down
		return unsent, "", err
	case errors.Is(err, context.DeadlineExceeded):
		return failed, worker, errors.New("no result within the time limit")
	case err != nil:
		return lost, worker, fmt.Errorf("the connection broke: %w", err)
	case worker == "" && isProxyRefusal(resp):
		return rejected, "", fmt.Errorf("%s: %s", resp.Status, excerpt(body))
	case worker == "":
		return gatewayVerdict(resp.Header.Get("Joule-Error")), "", fmt.Errorf("%s: %s", resp.Status, excerpt(body))
	}
	s.answered.Store(time.Now().UnixNano())
	switch code := resp.StatusCode; {
	case len(body) > bodyBytesMax:
		return rejected, worker, fmt.Errorf("the result is larger than %d MiB", bodyBytesMax>>20)
	case code >= 200 && code < 300:
		r.setOutput(body, strings.HasPrefix(resp.Header.Get("Content-Type"), "application/json"))
		return succeeded, worker, nil
	case code >= 500 || code == http.StatusRequestTimeout || code == http.StatusTooManyRequests:
		return failed, worker, s.workerError(resp.Status, body)
	}
	return rejected, worker, s.workerError(resp.Status, body)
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

func (s *sender) request(ctx context.Context, in *input, avoid string) (*http.Request, error) {
	body := in.body
	if s.Command && in.file == "" {
		body = append(body[:len(body):len(body)], '\n')
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.address.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Host = s.host
	req.Header.Set("Authorization", "Bearer "+s.Key)
	req.Header.Set("Content-Type", in.contentType())
	// This lets the gateway reuse its connections to the workers, and repeat the request if one is lost.
	req.Header.Set("Idempotency-Key", rand.Text())
	req.Header.Set("User-Agent", "joule-map")
	if avoid != "" {
		req.Header.Set("Joule-Avoid", avoid)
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
