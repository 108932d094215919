package tunnel

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

// openStream returns both ends of a stream.
func openStream(t *testing.T) (gateway, host net.Conn, u *Uplink) {
	t.Helper()
	p := newPair(t)
	u = p.dial(t)
	taken := make(chan net.Conn, 1)
	go func() {
		if r, c, err := u.Accept(); err == nil {
			_ = r.Take()
			taken <- c
		}
	}()
	gateway, err := p.g.To(public(p.key)).Open(t.Context(), 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	return gateway, <-taken, u
}

// The end of an answer waits for a user who pauses, long after the task has closed.
func TestClosedStreamWaitsForItsReader(t *testing.T) {
	if testing.Short() {
		t.Skip("takes too long for -short")
	}
	t.Parallel()
	gateway, host, _ := openStream(t)
	_, _ = io.WriteString(host, "the end")
	_ = host.Close()
	time.Sleep(gatewayCloseWait + 2*time.Second)
	if got, err := io.ReadAll(gateway); string(got) != "the end" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

// A host forgets a stream that it aborted, also if the gateway closes it without another read.
func TestUnreadAbortIsAcknowledged(t *testing.T) {
	gateway, host, u := openStream(t)
	Abort(host)
	if _, err := u.session.Ping(); err != nil { // the gateway has the abort now
		t.Fatal(err)
	}
	_ = gateway.Close()
	testkit.Until(t, 10*time.Second, "the end of the host's stream", func() bool { return u.Streams() == 0 })
}
