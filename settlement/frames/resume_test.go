package frames

import (
	"crypto/tls"
	"net"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tlsca"
)

func TestHostsResumeAfterARestart(t *testing.T) {
	newCA := func() *tlsca.Created {
		ca, err := tlsca.CreateCA(t.TempDir(), "test", tlsca.CAValidity)
		testkit.NoError(t, err)
		return ca
	}
	ca := newCA()
	newCert := func() *tlsca.Created {
		cert, err := tlsca.CreateCert(t.TempDir(), ca.CertFile, ca.KeyFile, tlsca.CertOptions{Name: "server", Validity: tlsca.CertValidity})
		testkit.NoError(t, err)
		return cert
	}
	tickets := tls.NewLRUClientSessionCache(1)

	// visit starts a server with nothing but its certificate, and connects a host.
	visit := func(cert, trusted *tlsca.Created) (resumed bool, _ error) {
		pair, err := tlsca.LoadPair("", cert.CertFile, cert.KeyFile)
		testkit.NoError(t, err)
		roots, err := tlsca.ReadPool("ca", trusted.CertFile)
		testkit.NoError(t, err)
		tcp, err := net.Listen("tcp", "127.0.0.1:0")
		testkit.NoError(t, err)
		didResume := make(chan bool, 1)
		ln := Listen(tcp, &tls.Config{GetCertificate: pair.GetCertificate}, func(c *tls.Conn) {
			didResume <- c.ConnectionState().DidResume
			_ = New(c).Write(&joulev1.SessionDown{})
			_ = c.Close()
		})
		defer func() { _ = ln.Close() }()
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", tcp.Addr().String())
		testkit.NoError(t, err)
		defer func() { _ = conn.Close() }()
		host, err := Handshake(t.Context(), conn, &tls.Config{RootCAs: roots, ClientSessionCache: tickets}, "127.0.0.1")
		if err != nil {
			return false, err
		}
		_, err = host.Receive()
		return <-didResume, err
	}

	first, second := newCert(), newCert()
	for _, step := range []struct {
		name string
		cert *tlsca.Created
		want bool
	}{{"first visit", first, false}, {"after a restart", first, true}, {"with a new key", second, false}, {"after another restart", second, true}} {
		resumed, err := visit(step.cert, ca)
		if err != nil || resumed != step.want {
			t.Errorf("%s: resumed is %v, error %v", step.name, resumed, err)
		}
	}
	if _, err := visit(second, newCA()); err == nil {
		t.Error("a host resumed a session with a server whose CA it no longer trusts")
	}
}
