package measure

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/cli/demo"
)

// Requests counts the outcomes of one kind of request.
type Requests struct {
	Sent      int     `json:"requests"`
	Failed    int     `json:"failed"`
	LongestMs float64 `json:"longest_ms"`
	// Errors are the first few of them.
	Errors []string `json:"errors,omitempty"`
}

// requestKind is a kind of request, made over and over.
type requestKind struct {
	name  string
	safe  bool // it may be retried, so it must never fail
	new   func(ctx context.Context) (*http.Request, error)
	check func(*http.Response) error // checks a response; nil: its body is discarded

	header func(http.Header) // sees the header of every response; may be nil
}

const (
	usersEach  = 4                     // of each kind
	userPause  = 20 * time.Millisecond // between two requests of one
	errorsKept = 5
)

// request makes requests with a body and headers, which are names and values in turn.
func request(method, url, body string, headers ...string) func(context.Context) (*http.Request, error) {
	return func(ctx context.Context) (*http.Request, error) {
		req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
		for i := 0; err == nil && i < len(headers); i += 2 {
			req.Header.Set(headers[i], headers[i+1])
		}
		return req, err
	}
}

// clientAt reaches a gateway or a balancer at addr, whatever the name in the URL.
func clientAt(addr string) *http.Client {
	return &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 100,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		}}}
}

// runUsers sends each kind of request to addr from several users, until ctx ends.
func runUsers(ctx context.Context, addr string, uses []requestKind) map[string]*Requests {
	client := clientAt(addr)
	defer client.CloseIdleConnections()
	out := map[string]*Requests{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, u := range uses {
		r := &Requests{}
		out[u.name] = r
		for range usersEach {
			wg.Go(func() {
				for ; ctx.Err() == nil; demo.Sleep(ctx, userPause) {
					began := time.Now()
					err := u.send(client)
					took := demo.Ms(time.Since(began))
					mu.Lock()
					r.Sent++
					r.LongestMs = max(r.LongestMs, took)
					if err != nil {
						r.Failed++
						if len(r.Errors) < errorsKept {
							r.Errors = append(r.Errors, err.Error())
						}
					}
					mu.Unlock()
				}
			})
		}
	}
	wg.Wait()
	return out
}

// send makes one request. It is never cancelled, so the end of a run counts no failure.
func (u *requestKind) send(client *http.Client) error {
	req, err := u.new(context.Background())
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if u.header != nil {
		u.header(resp.Header)
	}
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return fmt.Errorf("%s: %s", resp.Status, strings.TrimSpace(string(text)))
	}
	if u.check != nil {
		return u.check(resp)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// checkStream checks that an answer has every word, once and in order.
func checkStream(resp *http.Response) error {
	n := 0
	for s := bufio.NewScanner(resp.Body); s.Scan(); {
		if text, ok := strings.CutPrefix(s.Text(), "data: "); ok {
			n++
			if text != fmt.Sprint("word ", n) {
				return fmt.Errorf("got %q as word %d", text, n)
			}
		}
	}
	if n != demo.StreamWords {
		return fmt.Errorf("the answer broke off after %d of %d words", n, demo.StreamWords)
	}
	return nil
}
