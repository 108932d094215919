package tunnel

import (
	"testing"
	"time"

	"github.com/joulecloud/joule/keepalive/keepalivetest"
)

func TestForgottenConnectionEnds(t *testing.T) {
	t.Parallel()
	idle := newPair(t).dial(t)
	p := newPair(t)
	host := p.dial(t)
	gateway := p.g.uplinks(public(p.key))[0]
	keepalivetest.Forget(t, p.addr)
	for end, done := range map[string]<-chan struct{}{"host": host.Done(), "gateway": gateway.session.CloseChan()} {
		select {
		case <-done:
		case <-time.After(writeWait):
			t.Fatalf("the %s keeps a dead connection", end)
		}
	}
	if _, err := idle.session.Ping(); err != nil {
		t.Errorf("a connection that was only idle: %v", err)
	}
}
