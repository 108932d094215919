package gateway

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
)

// A MySQL server speaks first, and most of its clients send no TLS server name. So on a port for
// them the gateway greets in the server's place and reads the login, whose user may name the
// service. It passes the login on with an unknown authentication method, at which the server
// starts its own with the client. The gateway checks no password.

// Capabilities, as the protocol numbers them.
const (
	mysqlWithDB     = 1 << 3
	mysqlCompress   = 1 << 5
	mysqlProtocol41 = 1 << 9
	mysqlTLS        = 1 << 11
	mysqlSecure     = 1 << 15
	mysqlPluginAuth = 1 << 19

	// mysqlOffered are those that all servers have had since 5.5, without compression.
	mysqlOffered = (mysqlPluginAuth<<1 - 1) &^ mysqlCompress
	mysqlNeeded  = mysqlProtocol41 | mysqlTLS | mysqlSecure | mysqlPluginAuth
)

const (
	mysqlLoginHead                 = 32               // capabilities, largest packet, character set and zeros: all of an SSLRequest
	mysqlPacketMax                 = 16 << 10         // during a login
	mysqlOK, mysqlMore, mysqlError = 0x00, 0x01, 0xFF // a server's first byte
)

// ServeMySQL is ServeTCP for clients of MySQL and MariaDB.
func (s *Streams) ServeMySQL(ln net.Listener, certs Certificates) error {
	return s.serve(ln, certs, func(c net.Conn, cfg *tls.Config) error {
		client := &mysqlConn{Conn: c}
		err := s.serveMySQL(client, cfg)
		if err != nil {
			s.allowHandshake(client)
			_ = client.send([]byte("\xFF\x13\x04#08S01joule gateway: " + err.Error())) // error 1043, a bad handshake
		}
		return err
	})
}

func (s *Streams) serveMySQL(client *mysqlConn, cfg *tls.Config) error {
	p, err := client.ask(mysqlGreeting())
	if err != nil {
		return err
	}
	if len(p) != mysqlLoginHead || binary.LittleEndian.Uint32(p)&mysqlNeeded != mysqlNeeded {
		return errors.New("this gateway needs TLS: connect with --ssl-mode=REQUIRED or --ssl")
	}
	secure := tls.Server(client.Conn, cfg)
	client.Conn = secure
	if p, err = client.receive(); err != nil {
		return err
	}
	login, err := parseMySQLLogin(p)
	if err != nil {
		return err
	}
	svc, err := s.mysqlService(&login, secure.ConnectionState().ServerName)
	if err != nil {
		return err
	}
	b, err := s.connect(svc, "")
	if err != nil {
		return err
	}
	defer b.close()
	s.allowHandshake(client, b.conn)
	server := &mysqlConn{Conn: b.conn}
	if err := login.relay(client, server); err != nil {
		return err
	}
	b.conn = server.Conn
	b.splice(s.ctx, secure)
	return nil
}

// mysqlService returns the service that the user names after an @, which it removes, or else
// that of the server name.
func (s *Streams) mysqlService(login *mysqlLogin, name string) (*service, error) {
	if user, named, found := strings.CutLast(login.user, "@"); found {
		s.h.table.AwaitReady(s.ctx) // if it isn't, tcpService says so
		if !s.h.table.Serves(named) {
			named = strings.TrimSuffix(named, s.h.table.domain) + s.h.table.domain
		}
		if !s.h.table.Serves(name) || s.h.table.Serves(named) {
			login.user, name = user, named
		}
	}
	if name == "" {
		return nil, errors.New("name the service after the user: --user USER@GROUP.JOB.NAMESPACE")
	}
	svc, err := s.tcpService(name)
	if err == nil && svc.current().Passthrough {
		return nil, fmt.Errorf("%q says passthrough = true, which MySQL's protocol doesn't allow", name)
	}
	return svc, err
}

// mysqlGreeting returns a HandshakeV10. Its connection id is 0, so that a client's KILL QUERY
// never hits another session.
func mysqlGreeting() []byte {
	const utf8mb4, autocommit = 45, 2
	nonce := rand.Text()
	b := []byte("\x0a8.0.30-joule-gateway\x00\x00\x00\x00\x00" + nonce[:8] + "\x00")
	b = append(binary.LittleEndian.AppendUint16(b, mysqlOffered&0xFFFF), utf8mb4, autocommit, 0)
	b = append(binary.LittleEndian.AppendUint16(b, mysqlOffered>>16), 21)
	return slices.Concat(b, make([]byte, 10), []byte(nonce[8:20]+"\x00caching_sha2_password\x00"))
}

// mysqlLogin is a HandshakeResponse41, without its answer to the gateway's nonce.
type mysqlLogin struct {
	capabilities   uint32
	settings       [5]byte // largest packet and character set
	user, database string
}

func parseMySQLLogin(p []byte) (l mysqlLogin, _ error) {
	user, rest, _ := bytes.Cut(p[min(len(p), mysqlLoginHead):], []byte{0})
	if len(rest) == 0 || len(rest) <= int(rest[0]) {
		return l, errors.New("the login is cut off")
	}
	l = mysqlLogin{capabilities: binary.LittleEndian.Uint32(p) & mysqlOffered, settings: [5]byte(p[4:]), user: string(user)}
	if l.capabilities&mysqlWithDB != 0 {
		l.database, _, _ = strings.Cut(string(rest[1+int(rest[0]):]), "\x00")
	}
	return l, nil
}

// begin answers the server's greeting with the login, and returns the server's reply.
func (l *mysqlLogin) begin(server *mysqlConn) ([]byte, error) {
	greeting, err := server.receive()
	if err != nil || len(greeting) > 0 && greeting[0] == mysqlError {
		return greeting, err
	}
	const beforeCapabilities = 4 + 8 + 1 // after the version: connection id, nonce, a zero
	_, rest, _ := bytes.Cut(greeting, []byte{0})
	if len(rest) < beforeCapabilities+2 {
		return nil, errors.New("it doesn't greet as MySQL does")
	}
	hasTLS := uint32(binary.LittleEndian.Uint16(rest[beforeCapabilities:])) & mysqlTLS
	p := make([]byte, mysqlLoginHead)
	binary.LittleEndian.PutUint32(p, l.capabilities&^mysqlTLS|hasTLS)
	copy(p[4:], l.settings[:])
	if hasTLS != 0 {
		// The client has TLS and may send its password as it is, which the server takes only over TLS.
		if err := server.send(p); err != nil {
			return nil, err
		}
		server.Conn = tls.Client(server.Conn, &tls.Config{InsecureSkipVerify: true}) // the tunnel has proven whose task this is
	}
	p = append(p, l.user+"\x00\x00"...)
	if l.capabilities&mysqlWithDB != 0 {
		p = append(p, l.database+"\x00"...)
	}
	return server.ask(append(p, "joule_gateway\x00"...))
}

// relay passes packets back and forth until the server has accepted or refused the login. Up to
// then the two sides may number their packets differently.
func (l *mysqlLogin) relay(client, server *mysqlConn) error {
	p, err := l.begin(server)
	for err == nil {
		switch {
		case len(p) > 0 && (p[0] == mysqlOK || p[0] == mysqlError):
			return client.send(p)
		case bytes.Equal(p, []byte{mysqlMore, 3}): // caching_sha2_password is content, and OK follows
			if err = client.send(p); err == nil {
				p, err = server.receive()
			}
		default:
			if p, err = client.ask(p); err == nil {
				p, err = server.ask(p)
			}
		}
	}
	return fmt.Errorf("log in at the service: %w", err)
}

// mysqlConn reads and writes numbered packets.
type mysqlConn struct {
	net.Conn
	next byte
}

func (c *mysqlConn) send(p []byte) error {
	_, err := c.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(c.next)<<24|uint32(len(p))), p...))
	c.next++
	return err
}

func (c *mysqlConn) receive() ([]byte, error) {
	var head uint32
	if err := binary.Read(c, binary.LittleEndian, &head); err != nil {
		return nil, err
	}
	n := head & 0xFFFFFF
	c.next = byte(head>>24) + 1
	if n > mysqlPacketMax {
		return nil, fmt.Errorf("want a MySQL packet of at most %d bytes, got one of %d", mysqlPacketMax, n)
	}
	p := make([]byte, n)
	_, err := io.ReadFull(c, p)
	return p, err
}

func (c *mysqlConn) ask(p []byte) ([]byte, error) {
	if err := c.send(p); err != nil {
		return nil, err
	}
	return c.receive()
}
