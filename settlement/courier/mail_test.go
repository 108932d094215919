package courier

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http/httptest"
	"net/mail"
	"strings"
	"testing"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"github.com/joulecloud/joule/settlement/ledger"
)

// relaySession takes mail for ann from whoever knows the password.
type relaySession struct {
	mails    chan []byte
	loggedIn bool
}

func (*relaySession) Reset()                               {}
func (*relaySession) Logout() error                        { return nil }
func (*relaySession) Mail(string, *smtp.MailOptions) error { return nil }
func (*relaySession) AuthMechanisms() []string             { return []string{sasl.Plain} }

func (s *relaySession) Auth(string) (sasl.Server, error) {
	return sasl.NewPlainServer(func(_, user, password string) error {
		s.loggedIn = user == "joule" && password == "secret"
		return nil
	}), nil
}

func (s *relaySession) Rcpt(to string, _ *smtp.RcptOptions) error {
	if !s.loggedIn || to != "ann@example.com" {
		return smtp.ErrAuthRequired
	}
	return nil
}

func (s *relaySession) Data(r io.Reader) error {
	data, err := io.ReadAll(r)
	s.mails <- data
	return err
}

func startRelay(t *testing.T, mode string) (*Mail, chan []byte) {
	certified := httptest.NewTLSServer(nil) // for its certificate
	certified.Close()
	config, roots, mails := &tls.Config{Certificates: certified.TLS.Certificates}, x509.NewCertPool(), make(chan []byte, 1)
	roots.AddCert(certified.Certificate())
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	relay := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return &relaySession{mails: mails}, nil }))
	relay.ErrorLog = log.New(io.Discard, "", 0)
	switch mode {
	case ImplicitTLS:
		listener = tls.NewListener(listener, config)
	case StartTLS:
		relay.TLSConfig = config
	default:
		relay.AllowInsecureAuth = true
	}
	go func() { _ = relay.Serve(listener) }()
	t.Cleanup(func() { _ = listener.Close() })
	return &Mail{Relay: listener.Addr().String(), From: mail.Address{Address: "joule@example.com"}, TLS: mode, Roots: roots, Username: "joule", Password: "secret"}, mails
}

func TestMailReachesARelay(t *testing.T) {
	for _, mode := range []string{StartTLS, ImplicitTLS, NoTLS} {
		relay, mails := startRelay(t, mode)
		m := ledger.Message{Text: "Büro\rBcc: eve@example.com\n.\nlast line"}
		if err := (Courier{Mail: relay}).Send(t.Context(), receiver(ledger.ChannelMail, "ann@example.com"), m); err != nil {
			t.Fatal(mode, err)
		}
		got, err := mail.ReadMessage(bytes.NewReader(<-mails))
		if err != nil {
			t.Fatal(err)
		}
		subject, _ := new(mime.WordDecoder).DecodeHeader(got.Header.Get("Subject"))
		body, _ := io.ReadAll(quotedprintable.NewReader(got.Body))
		if subject != "[Joule] Büro\rBcc: eve@example.com" || strings.Contains(got.Header.Get("Subject"), "\r") || got.Header.Get("Bcc") != "" || !bytes.Contains(body, []byte(".\r\nlast line")) {
			t.Errorf("%s: got %q %q", mode, got.Header, body)
		}
	}
}

func TestMailThatIsNotSent(t *testing.T) {
	for mode, spoil := range map[string]func(*Mail){
		NoTLS:       func(m *Mail) { m.TLS = StartTLS },
		StartTLS:    func(m *Mail) { m.Roots = x509.NewCertPool() },
		ImplicitTLS: func(m *Mail) { m.Password = "wrong" },
	} {
		relay, mails := startRelay(t, mode)
		spoil(relay)
		if err := (Courier{Mail: relay}).Send(t.Context(), receiver(ledger.ChannelMail, "ann@example.com"), ledger.Message{}); err == nil || len(mails) > 0 {
			t.Errorf("%s: the mail went out", mode)
		}
	}
	for _, address := range []string{"", "root@localhost", "a@example.com\r\nBcc: b@example.com", "a@example.com,b@example.com", "Ann <a@example.com>", "a@[10.0.0.1]", "a%inner@example.com"} {
		if checkMailbox(address) == nil {
			t.Errorf("%q is taken", address)
		}
	}
}
