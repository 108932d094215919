package client

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/joulecloud/joule/keepalive/keepalivetest"
)

func serve(t *testing.T, h http.Handler) *httptest.Server {
	s := httptest.NewUnstartedServer(h)
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(func() { _ = s.Config.Close() })
	return s
}

func TestForgottenConnectionIsReplaced(t *testing.T) {
	t.Parallel()
	s := serve(t, http.NotFoundHandler())
	c, err := HTTPClient(s.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	c.Timeout = time.Second
	await := func() {
		for range 20 {
			if resp, err := c.Get(s.URL); err == nil {
				_ = resp.Body.Close()
				return
			}
		}
		t.Fatal("the server isn't reached")
	}
	await()
	keepalivetest.Forget(t, s.Listener.Addr().String())
	await()
}
