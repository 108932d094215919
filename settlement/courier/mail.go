package courier

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/smtp"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// The values of Mail.TLS.
const (
	StartTLS    = "starttls" // a relay that doesn't offer it gets nothing
	ImplicitTLS = "implicit"
	NoTLS       = "none"
)

// Mail submits messages to the operator's SMTP relay.
type Mail struct {
	Relay              string // host:port
	From               mail.Address
	TLS                string
	Roots              *x509.CertPool // nil: the system's
	Username, Password string
}

// checkMailbox takes one bare address in printable ASCII, which can add no header or recipient.
func checkMailbox(address string) error {
	parsed, err := mail.ParseAddress(address)
	odd := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("[%!|/", r) } // relays route by these
	if err != nil || parsed.Address != address || len(address) > 254 || strings.ContainsFunc(address, odd) || !strings.Contains(domainOf(address), ".") {
		return fmt.Errorf("address: want one like ann@example.com, got %.140q", address)
	}
	return nil
}

func domainOf(address string) string { return address[strings.LastIndexByte(address, '@')+1:] }

func (s *Mail) send(ctx context.Context, to *ledger.Receiver, m ledger.Message) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", s.Relay)
	if err != nil {
		return err
	}
	hangUp := func() { _ = conn.Close() }
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	client, err := s.logIn(conn)
	if err != nil {
		return err
	}
	if err := client.Mail(s.From.Address); err != nil {
		return err
	}
	if err := client.Rcpt(to.Address); err != nil {
		return err
	}
	data, err := client.Data()
	if err != nil {
		return err
	}
	_, err = data.Write(s.compose(to, m))
	if err := errors.Join(err, data.Close()); err != nil {
		return err
	}
	_ = client.Quit() // the relay has taken the message
	return nil
}

func (s *Mail) logIn(conn net.Conn) (*smtp.Client, error) {
	host, _, _ := net.SplitHostPort(s.Relay)
	config := &tls.Config{ServerName: host, RootCAs: s.Roots}
	if s.TLS == ImplicitTLS {
		conn = tls.Client(conn, config)
	}
	client, err := smtp.NewClient(conn, host)
	if err == nil {
		err = client.Hello(domainOf(s.From.Address))
	}
	if err == nil && s.TLS == StartTLS {
		err = client.StartTLS(config)
	}
	if err == nil && s.Username != "" {
		err = s.authenticate(client, host)
	}
	return client, err
}

// authenticate uses the first mechanism that the relay offers. A relay that names none may still take PLAIN.
func (s *Mail) authenticate(client *smtp.Client, host string) error {
	_, list := client.Extension("AUTH")
	offered := strings.Fields(strings.ToUpper(list))
	plain := smtp.PlainAuth("", s.Username, s.Password, host)
	switch {
	case len(offered) == 0 || slices.Contains(offered, "PLAIN"):
		return client.Auth(plain)
	case slices.Contains(offered, "LOGIN"):
		return client.Auth(&loginAuth{plain: plain, answers: []string{s.Username, s.Password}})
	case slices.Contains(offered, "CRAM-MD5"):
		return client.Auth(smtp.CRAMMD5Auth(s.Username, s.Password))
	}
	return fmt.Errorf("the relay offers the logins %.100q: want PLAIN, LOGIN or CRAM-MD5", list)
}

// loginAuth is the mechanism LOGIN. Relays word their two prompts differently, so it goes by their order.
type loginAuth struct {
	plain   smtp.Auth
	answers []string
}

func (a *loginAuth) Start(server *smtp.ServerInfo) (string, []byte, error) {
	_, _, err := a.plain.Start(server) // refuses to send a password to another machine without TLS
	return "LOGIN", nil, err
}

func (a *loginAuth) Next(_ []byte, more bool) ([]byte, error) {
	if !more {
		return nil, nil
	}
	if len(a.answers) == 0 {
		return nil, errors.New("the relay asks for more than a name and a password")
	}
	answer := a.answers[0]
	a.answers = a.answers[1:]
	return []byte(answer), nil
}

// compose writes the mail. Its subject is the text's first line, encoded if that has anything but
// printable ASCII.
func (s *Mail) compose(to *ledger.Receiver, m ledger.Message) []byte {
	first, _, _ := strings.Cut(m.Text, "\n")
	subject := mime.BEncoding.Encode("utf-8", fmt.Sprintf("[Joule] %.130s", first))
	var b bytes.Buffer
	for _, header := range []string{
		"From: " + s.From.String(), "To: " + to.Address, "Subject: " + subject, "Date: " + queuedAt(m).Format(time.RFC1123Z),
		"Message-ID: <" + messageID(to, m) + "@" + domainOf(s.From.Address) + ">", "Auto-Submitted: auto-generated",
		"MIME-Version: 1.0", "Content-Type: text/plain; charset=utf-8", "Content-Transfer-Encoding: quoted-printable", "",
	} {
		b.WriteString(header + "\r\n")
	}
	body := quotedprintable.NewWriter(&b) // a buffer can't fail
	_, _ = fmt.Fprintln(body, m.Text)
	if to.ID != 0 { // see SendOnce
		_, _ = fmt.Fprintf(body, "\nThis mail is for %s. `joule notify remove %d` ends these mails.\n", cmp.Or(to.Name, "the operators"), to.ID)
	}
	_ = body.Close()
	return b.Bytes()
}

// SendOnce mails a text to an address that isn't a receiver of notifications. Its first line is the subject.
func (s *Mail) SendOnce(ctx context.Context, address, text string) error {
	to := &ledger.Receiver{AddReceiver: ledger.AddReceiver{Channel: ledger.ChannelMail, Address: address}}
	now := time.Now()
	return s.send(ctx, to, ledger.Message{Number: uint64(now.UnixNano()), Queued: ledger.Time(now.UnixMilli()), Text: text})
}
