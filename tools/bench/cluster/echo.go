package cluster

import (
	"context"
	"crypto/tls"
	"net"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/frames"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// listenAndEcho sends back what it gets over TLS, with a goroutine for each connection, until the process ends.
func listenAndEcho(files tlsca.Files) (addr string, _ error) {
	cert, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		return "", err
	}
	ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}})
	if err != nil {
		return "", err
	}
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go echo(conn)
		}
	}()
	return ln.Addr().String(), nil
}

func echo(conn net.Conn) {
	defer func() { _ = conn.Close() }()
	buf := make([]byte, 512)
	for n, err := conn.Read(buf); err == nil; n, err = conn.Read(buf) {
		_, _ = conn.Write(buf[:n]) // the next read fails too
	}
}

// echoStream takes a heartbeat's echo for its acknowledgement.
type echoStream struct{ conn *frames.Conn }

func dialEcho(ctx context.Context, conn net.Conn, config *tls.Config) (echoStream, error) {
	config = config.Clone()
	config.ServerName = "127.0.0.1"
	secure := tls.Client(conn, config)
	return echoStream{frames.New(secure)}, secure.HandshakeContext(ctx)
}

func (e echoStream) Send(m *joulev1.SessionUp) error { return e.conn.Write(m) }

func (e echoStream) Receive() (*joulev1.SessionDown, error) {
	var m joulev1.SessionUp
	err := e.conn.Read(&m, 1<<10)
	ack := &joulev1.HeartbeatAck{Number: m.GetHeartbeat().GetNumber()}
	return &joulev1.SessionDown{Message: &joulev1.SessionDown_HeartbeatAck{HeartbeatAck: ack}}, err
}
