package measure

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/cli/demo"
)

// Served is what a service's users saw during its deployments.
type Served struct {
	Requests     int `json:"requests"`
	FailedSafe   int `json:"failed_safe"`   // requests that may be repeated, whatever the cause
	FailedUnsafe int `json:"failed_unsafe"` // short ones that may not
	Cut          int `json:"cut"`           // uploads and streams; each would have ended within kill_timeout
	// LostWithHost can't be repeated, and were under way when a host was lost. The two figures
	// above leave them out.
	LostWithHost  int          `json:"lost_with_their_host"`
	LongestWaitMs float64      `json:"longest_wait_ms"` // for the answer to a short request
	BadVersions   int          `json:"bad_versions_that_served"`
	Deployments   []Deployment `json:"deployments"`
	Errors        []string     `json:"errors,omitempty"` // the first few
}

// tally counts what users see.
type tally struct {
	*Served
	mu     sync.Mutex
	losses []time.Time
	bad    map[demo.Version]bool
}

const (
	// lossUnseen is for how long a lost host may still be sent requests.
	lossUnseen = 500 * time.Millisecond
	// uploadPart is sent as often, and as slowly, as a stream's words.
	uploadPart = 64 << 10
)

func newTally(s *Served) *tally { return &tally{Served: s, bad: map[demo.Version]bool{}} }

func (t *tally) hostLost() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.losses = append(t.losses, time.Now())
}

// use has two users of each kind come to addr until ctx ends.
func (t *tally) use(ctx context.Context, addr string) {
	client := clientAt(addr)
	defer client.CloseIdleConnections()
	base := "http://web.app.acme." + gatewayDomain
	var wg sync.WaitGroup
	for _, u := range slices.Repeat([]requestKind{
		{name: "GET", safe: true, new: request(http.MethodGet, base+"/", "")},
		{name: "POST with an Idempotency-Key", safe: true, new: request(http.MethodPost, base+"/work", "hello", "Idempotency-Key", "one")},
		{name: "POST", new: request(http.MethodPost, base+"/work", "hello")},
		{name: "stream", new: request(http.MethodGet, base+"/words", ""), check: checkStream},
		{name: "upload", new: slowUpload(base + "/upload"), check: checkUpload},
	}, 2) {
		u.header = t.sawHeader
		wg.Go(func() {
			for ; ctx.Err() == nil; demo.Sleep(ctx, userPause) {
				began := time.Now()
				t.count(&u, began, u.send(client))
			}
		})
	}
	wg.Wait()
}

func (t *tally) sawHeader(h http.Header) {
	if v := demo.Version(h.Get(demo.VersionHeader)); v.Bad() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.bad[v] = true
		t.BadVersions = len(t.bad)
	}
}

// count takes a request that has just ended.
func (t *tally) count(u *requestKind, began time.Time, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.Requests++
	long := u.check != nil
	if !long {
		t.LongestWaitMs = max(t.LongestWaitMs, demo.Ms(time.Since(began)))
	}
	switch {
	case err == nil:
		return
	case u.safe:
		t.FailedSafe++
	case slices.ContainsFunc(t.losses, func(lost time.Time) bool { return began.Before(lost.Add(lossUnseen)) }):
		t.LostWithHost++
		return
	case long:
		t.Cut++
	default:
		t.FailedUnsafe++
	}
	if len(t.Errors) < errorsKept {
		t.Errors = append(t.Errors, fmt.Sprintf("%s %s: %v", time.Now().Format(clockToTheMs), u.name, err))
	}
}

const uploadParts = 20

// slowUpload makes requests whose bodies take a second.
func slowUpload(url string) func(context.Context) (*http.Request, error) {
	return func(ctx context.Context) (*http.Request, error) {
		r, w := io.Pipe()
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, r)
		if err != nil {
			return nil, err
		}
		req.ContentLength = uploadParts * uploadPart
		go func() {
			defer func() { _ = w.Close() }()
			part := make([]byte, uploadPart)
			for range uploadParts {
				demo.Sleep(ctx, time.Second/uploadParts)
				if _, err := w.Write(part); err != nil {
					return
				}
			}
		}()
		return req, nil
	}
}

// checkUpload checks that the service has got every byte.
func checkUpload(resp *http.Response) error {
	got, err := io.ReadAll(resp.Body)
	if want := fmt.Sprint(uploadParts * uploadPart); err == nil && string(got) != want {
		return fmt.Errorf("the service got %s of %s bytes", got, want)
	}
	return err
}
