package server_test

import (
	"crypto/ed25519"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/frames"
	"github.com/joulecloud/joule/settlement/wire"
)

func TestFramesShareThePortWithHTTP(t *testing.T) {
	f := start(t)
	f.world()
	certified := httptest.NewUnstartedServer(nil)
	certified.EnableHTTP2 = true
	certified.StartTLS()
	defer certified.Close()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	f.ok(err)
	hs := &http.Server{Handler: f.srv.Handler(), TLSConfig: &tls.Config{Certificates: certified.TLS.Certificates, NextProtos: []string{"h2"}}, ReadHeaderTimeout: time.Minute}
	go func() { _ = hs.Serve(frames.Listen(ln, hs.TLSConfig, f.srv.ServeFrames)) }()
	defer func() { _ = hs.Close() }()

	for scheme, want := range map[string]string{"https": "HTTP/2.0 200 OK", "http": "HTTP/1.0 400 Bad Request"} {
		resp, err := certified.Client().Get(scheme + "://" + ln.Addr().String() + "/livez")
		f.ok(err)
		if _ = resp.Body.Close(); resp.Proto+" "+resp.Status != want {
			t.Errorf("%s: got %s %s", scheme, resp.Proto, resp.Status)
		}
	}
	greet := func(host string, key ed25519.PrivateKey) (frames.Client, *joulev1.SessionDown) {
		conn, err := net.Dial("tcp", ln.Addr().String())
		f.ok(err)
		t.Cleanup(func() { _ = conn.Close() })
		c, err := frames.Handshake(t.Context(), conn, certified.Client().Transport.(*http.Transport).TLSClientConfig, "127.0.0.1")
		f.ok(err)
		id := make([]byte, 16)
		_ = c.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Hello{Hello: &joulev1.Hello{Host: host, Class: "crowd", Incarnation: id, BootId: id}}})
		m, err := c.Receive()
		if nonce := m.GetChallenge().GetNonce(); nonce != nil {
			f.ok(c.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Proof{Proof: &joulev1.Proof{Signature: ed25519.Sign(key, wire.SessionSigningBytes(nonce, host, id))}}}))
			m, err = c.Receive()
		}
		f.ok(err)
		return c, m
	}
	_, wrong, _ := ed25519.GenerateKey(nil)
	for host, want := range map[string]string{"h1": "not made by the key", "nobody": "not enrolled", strings.Repeat("h", 5000): "at most 4096 bytes"} {
		if _, m := greet(host, wrong); !strings.Contains(m.GetRefusal().GetMessage(), want) {
			t.Errorf("got %v, want a refusal with %q", m, want)
		}
	}
	c, m := greet("h1", f.key)
	f.ok(c.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Heartbeat{Heartbeat: &joulev1.Heartbeat{Number: 7}}}))
	if ack, err := c.Receive(); ack.GetHeartbeatAck().GetNumber() != 7 || time.Since(time.UnixMilli(m.GetWelcome().GetUnixMs())).Abs() > time.Minute {
		t.Errorf("got %v, then %v, %v", m, ack, err)
	}
	greet("h1", f.key)
	if m, err := c.Receive(); err == nil {
		t.Errorf("the host's older session goes on with %v", m)
	}
}
