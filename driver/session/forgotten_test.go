package session

import (
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/keepalive/keepalivetest"
)

func TestForgottenConnectionIsReplaced(t *testing.T) {
	f := start(t, func(c *Config) { c.Silence = 300 * time.Millisecond })
	f.srv.Await(t, "a session", func() bool { return f.Status()[0].Connected })
	keepalivetest.Forget(t, strings.TrimPrefix(f.srv.URL(), "http://"))
	f.hostOf().add(1, 3)
	f.Wake()
	f.drained(t)
}
