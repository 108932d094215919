package nomadlink

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"

	"github.com/joulecloud/joule/internal/confinement"
)

const (
	checkBytesMax     = 64 << 10 // of a request, and again of its variables' values
	checkRedirectsMax = 10
)

// ErrNotAsked is wrapped by Tasks.Dial for a task that can't be sent a request, and whose check passes.
var ErrNotAsked = errors.New("passes without a request")

// Tasks are the host's running tasks.
type Tasks interface {
	// Dial connects, within an allocation's network, to the port that the host publishes at an address.
	// With the address 0.0.0.0, the port is the allocation's own.
	Dial(ctx context.Context, alloc string, published netip.AddrPort) (net.Conn, error)
	// Env returns the variables of an allocation's tasks.
	Env(alloc string) map[string]string
}

// serveCheck runs one HTTP check of a job's service: see confinement.CheckHeader. The answer has nothing of the
// task's but the status in its text, so nothing can send Nomad's client to another address.
func (p *Port) serveCheck(ctx context.Context, conn net.Conn, in *bufio.Reader) {
	req, err := http.ReadRequest(bufio.NewReader(io.LimitReader(in, checkBytesMax)))
	if err != nil {
		return
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return
	}
	ctx, cancel := whileOpen(ctx, conn) // the client closes it at the check's timeout
	defer cancel()
	status, text := http.StatusOK, ""
	if err := p.check(ctx, req, string(body)); err != nil && !errors.Is(err, ErrNotAsked) {
		status, text = http.StatusServiceUnavailable, err.Error()
	}
	answer := &http.Response{ProtoMajor: 1, ProtoMinor: 1, Close: true, StatusCode: status, Body: io.NopCloser(strings.NewReader(text))}
	_ = answer.Write(conn) // the client reports a broken answer
}

// check returns nil if the task answers with a status below 400, as Nomad's own checks do.
func (p *Port) check(ctx context.Context, from *http.Request, body string) error {
	rest, isCheck := strings.CutPrefix(from.URL.Path, confinement.CheckPrefix)
	parts := strings.Split(rest, "/")
	if !isCheck || len(parts) != 3 {
		return errors.New("the request is no check")
	}
	alloc, scheme := parts[0], parts[1]
	published, err := netip.ParseAddrPort(parts[2])
	if err != nil {
		return fmt.Errorf("the check's port: %w", err)
	}
	fillIn := filler(p.Tasks.Env(alloc))
	path := fillIn(strings.ReplaceAll(from.URL.RawQuery, "$%7B", "${")) // the link hides a path's variables from Nomad
	address := scheme + "://" + published.String() + "/" + strings.TrimPrefix(path, "/")
	req, err := http.NewRequestWithContext(ctx, from.Header.Get(confinement.CheckHeader), address, strings.NewReader(body))
	if err != nil {
		return err
	}
	for name, values := range from.Header { // the job's headers
		for _, value := range values {
			req.Header.Add(name, fillIn(value))
		}
	}
	req.Host = req.Header.Get(confinement.CheckHostHeader)
	req.Header.Del(confinement.CheckHostHeader)
	req.Header.Del(confinement.CheckHeader)
	client := &http.Client{CheckRedirect: followWithinTask, Transport: &http.Transport{
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: 64 << 10,
		TLSClientConfig:        &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // only the task can be at the other end
		// Whatever a URL says, every connection goes to the task's port.
		DialContext: func(context.Context, string, string) (net.Conn, error) { return p.Tasks.Dial(ctx, alloc, published) },
	}}
	resp, err := client.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	if err != nil {
		return err
	}
	_ = resp.Body.Close() // nobody reads it
	if resp.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("the task answered %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	return nil
}

var variable = regexp.MustCompile(`\$\{(\w+)\}`)

// filler returns a function that replaces the variables that Nomad has left in a check. Nomad replaces all of them for
// Consul, but in 1.6 none for its own checks.
func filler(env map[string]string) func(text string) string {
	room := checkBytesMax // a job could otherwise multiply a large variable
	replace := func(reference string) string {
		value, known := env[strings.Trim(reference, "${}")]
		if !known || len(value) > room {
			return reference
		}
		room -= len(value)
		return value
	}
	return func(text string) string { return variable.ReplaceAllStringFunc(text, replace) }
}

// followWithinTask follows a redirect to another path of the same port. Any other redirect passes the check.
func followWithinTask(next *http.Request, via []*http.Request) error {
	switch first := via[0].URL; {
	case next.URL.Scheme != first.Scheme || next.URL.Host != first.Host:
		return http.ErrUseLastResponse
	case len(via) > checkRedirectsMax:
		return fmt.Errorf("the task redirected more than %d times", checkRedirectsMax)
	}
	return nil
}
