package courier

import (
	"encoding/base64"
	"fmt"
	"net"
	"net/mail"
	"net/textproto"
	"strings"
	"testing"
)

// offerLogins plays a relay up to the end of a login, and returns what the client has said.
func offerLogins(conn net.Conn, offer string, prompts ...string) []string {
	defer func() { _ = conn.Close() }()
	relay := textproto.NewConn(conn)
	replies := []string{"220 relay", "250-relay\r\n250 AUTH " + offer}
	for _, prompt := range prompts {
		replies = append(replies, "334 "+base64.StdEncoding.EncodeToString([]byte(prompt)))
	}
	var heard []string
	for _, reply := range append(replies, "235 ok") {
		_ = relay.PrintfLine("%s", reply)
		line, err := relay.ReadLine()
		if err != nil {
			break
		}
		if decoded, err := base64.StdEncoding.DecodeString(line); err == nil {
			line = string(decoded)
		}
		heard = append(heard, line)
	}
	return heard
}

func TestMailLogsInAsTheRelayOffers(t *testing.T) {
	for _, tt := range []struct {
		relay, offer string
		prompts      []string
		want         string
	}{
		{"localhost:25", "LOGIN XOAUTH2", []string{"User Name", "Password:"}, "AUTH LOGIN, tim, tanstaaftanstaaf <nil>"},
		{"localhost:25", "login plain", nil, "AUTH PLAIN AHRpbQB0YW5zdGFhZnRhbnN0YWFm <nil>"},
		// The example of RFC 2195.
		{"localhost:25", "CRAM-MD5", []string{"<1896.697170952@postoffice.reston.mci.net>"}, "tim b913a602c7eda7a495b4e6e7334d3890 <nil>"},
		{"localhost:25", "XOAUTH2", nil, `offers the logins "XOAUTH2"`},
		{"relay.example.com:25", "LOGIN", nil, "unencrypted connection"},
	} {
		ours, theirs := net.Pipe()
		heard := make(chan []string)
		go func() { heard <- offerLogins(theirs, tt.offer, tt.prompts...) }()
		m := &Mail{Relay: tt.relay, From: mail.Address{Address: "joule@example.com"}, TLS: NoTLS, Username: "tim", Password: "tanstaaftanstaaf"}
		_, err := m.logIn(ours)
		_ = ours.Close()
		if got := fmt.Sprint(strings.Join(<-heard, ", "), " ", err); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %s, want %s", tt.offer, got, tt.want)
		}
	}
}
