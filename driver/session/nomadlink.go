package session

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/joulecloud/joule/keepalive"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/frames"
	"github.com/joulecloud/joule/settlement/wire"
)

// linkTimeout includes the server's own connection to Nomad.
const linkTimeout = 10 * time.Second

// DialNomad opens a link to Nomad through the server with this URL. hostd is the loopback address at which
// the Nomad client reaches hostd.
func (s *Sessions) DialNomad(ctx context.Context, server, hostd string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, linkTimeout)
	defer cancel()
	u, err := url.Parse(server)
	if err != nil {
		return nil, err
	}
	raw, err := dialLink(ctx, u)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	conn := raw
	if u.Scheme == "https" {
		config := s.tls.Get().Clone()
		config.ServerName = u.Hostname()
		conn = tls.Client(raw, config)
	}
	err = upgrade(conn, u.JoinPath(frames.NomadLinkPath).String(), hostd)
	if err == nil {
		err = s.proveKey(frames.New(conn))
	}
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}

// dialLink uses a proxy only for TLS, as sessions do.
func dialLink(ctx context.Context, u *url.URL) (net.Conn, error) {
	dial := keepalive.Dialer().DialContext
	if u.Scheme == "https" {
		return keepalive.DialProxied(ctx, dial, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "443")))
	}
	return dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80")))
}

// upgrade leaves HTTP. Its buffer swallows nothing, since the server then waits for the host's Hello.
func upgrade(conn net.Conn, address, hostd string) error {
	req, err := http.NewRequest(http.MethodGet, address, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", frames.NomadLinkProtocol)
	req.Header.Set(frames.NomadLinkHeader, hostd)
	if err := req.Write(conn); err != nil {
		return err
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), req)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return fmt.Errorf("got %q for %s: the server is too old, or a proxy blocks the upgrade", resp.Status, frames.NomadLinkPath)
	}
	return nil
}

// proveKey makes a session's handshake. The server sends nothing after its Welcome until the Nomad client has spoken.
func (s *Sessions) proveKey(conn *frames.Conn) error {
	cfg := &s.cfg
	hello := &joulev1.Hello{Host: cfg.Host, Class: cfg.Class, Version: cfg.Version, Incarnation: cfg.Incarnation[:], BootId: cfg.BootID[:]}
	reply, err := exchange(conn, &joulev1.SessionUp{Message: &joulev1.SessionUp_Hello{Hello: hello}})
	if err != nil {
		return err
	}
	nonce := reply.GetChallenge().GetNonce()
	if len(nonce) != 32 {
		return fmt.Errorf("got a challenge of %d bytes, want 32", len(nonce))
	}
	proof := &joulev1.Proof{Signature: ed25519.Sign(cfg.Key, wire.SessionSigningBytes(nonce, cfg.Host, cfg.Incarnation[:]))}
	reply, err = exchange(conn, &joulev1.SessionUp{Message: &joulev1.SessionUp_Proof{Proof: proof}})
	if err == nil && reply.GetWelcome() == nil {
		return fmt.Errorf("got %T in place of a welcome", reply.GetMessage())
	}
	return err
}

func exchange(conn *frames.Conn, m *joulev1.SessionUp) (*joulev1.SessionDown, error) {
	if err := conn.Write(m); err != nil {
		return nil, err
	}
	reply := &joulev1.SessionDown{}
	if err := conn.Read(reply, 64<<10); err != nil {
		return nil, err
	}
	if refusal := reply.GetRefusal(); refusal != nil {
		return nil, errors.New(words(refusal))
	}
	return reply, nil
}
