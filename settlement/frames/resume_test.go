package frames

import (
	"crypto/tls"
	"net"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tlsca"
)

func TestHostsResumeAfterARestart(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	newCA := func() *tlsca.Created {
		ca, err := tlsca.CreateCA(t.TempDir(), "test", tlsca.CAValidity)
		check(err)
		return ca
	}
	ca := newCA()
	newCert := func() *tlsca.Created {
		cert, err := tlsca.CreateCert(t.TempDir(), ca.CertFile, ca.KeyFile, tlsca.CertOptions{Name: "server", Validity: tlsca.CertValidity})
		check(err)
		return cert
	}
	tickets := tls.NewLRUClientSessionCache(1)

	// visit starts a server with nothing but its certificate, and connects a host.
	visit := func(cert, trusted *tlsca.Created) (resumed bool, _ error) {
		pair, err := tlsca.LoadPair("", cert.CertFile, cert.KeyFile)
		check(err)
		roots, err := tlsca.ReadPool("ca", trusted.CertFile)
		check(err)
		tcp, err := net.Listen("tcp", "127.0.0.1:0")
		check(err)
		didResume := make(chan bool, 1)
		ln := Listen(tcp, &tls.Config{GetCertificate: pair.GetCertificate}, func(c *tls.Conn) {
			didResume <- c.ConnectionState().DidResume
			_ = New(c).Write(&joulev1.SessionDown{})
			_ = c.Close()
		})
		defer func() { _ = ln.Close() }()
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", tcp.Addr().String())
		check(err)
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
