package gateway

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestOnlyABusyTaskGetsReusedConnections(t *testing.T) {
	var p reusePolicy
	now := time.Unix(1000, 0)
	send := func(requests int, every time.Duration) (reused int) {
		for range requests {
			now = now.Add(every)
			if p.allows(now) {
				reused++
			}
		}
		return reused
	}
	if got := send(1000, 10*time.Millisecond); got != 0 {
		t.Errorf("%d requests reuse a connection at 100 per second", got)
	}
	send(2*busyRequests, time.Millisecond)
	if got := send(5000, time.Millisecond); got != 5000 {
		t.Errorf("only %d of 5000 requests reuse a connection at 1,000 per second", got)
	}
	if got := send(1, 2*time.Second); got != 0 {
		t.Error("a request after a pause reuses a connection")
	}
}

// W4: a busy task that closes a connection as a POST arrives fails that POST, and no later one.
func TestTaskThatClosesIsNotTrustedAgain(t *testing.T) {
	var carriedOut atomic.Int64
	f := withSocketTask(t, func(c net.Conn, in *bufio.Reader) {
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		carriedOut.Add(1)
		_, _ = io.WriteString(c, "HTTP/1.1 204 No Content\r\n\r\n")
		_, _ = in.Peek(1)
	})
	c, base := f.clientOf("HTTP/1.1")
	const requests = 5 * busyRequests
	var answered int64
	for range requests {
		if do(c, request(t.Context(), "POST", base, "/", strings.NewReader("order"))).status == http.StatusNoContent {
			answered++
		}
	}
	if answered < requests-1 || carriedOut.Load() != answered {
		t.Errorf("of %d requests, %d were answered and %d carried out", requests, answered, carriedOut.Load())
	}
}
