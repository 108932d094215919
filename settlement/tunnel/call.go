package tunnel

import (
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/yamux"
)

// callsMax bounds the calls of one connection, and so what a host can make a gateway buffer.
const callsMax = 1024

// Call is a stream that a host has opened for a task's connection to a private name. Its Lease
// is that task's, as the host claims. Answer it with Take or Refuse.
type Call struct {
	Request
	Host ed25519.PublicKey // proven
	Name string
	Conn net.Conn

	AsksDistance bool // it wants no connection: answer it with TellDistance or Refuse
}

// AnswerCalls has answer serve each call until that ends. Call it before the first host connects.
func (g *Gateway) AnswerCalls(answer func(Call)) { g.answer = answer }

// acceptCalls serves a connection's calls until it ends. Beyond callsMax they wait in the
// carrier's backlog.
func (g *Gateway) acceptCalls(host ed25519.PublicKey, u *uplink) {
	room := make(chan struct{}, callsMax)
	for {
		room <- struct{}{}
		s, err := u.session.AcceptStream()
		if err != nil {
			return
		}
		go func() {
			defer func() { <-room }()
			c := newConn(s, u.session, u.wire)
			call := Call{Request: Request{conn: c}, Host: host, Conn: c}
			_ = c.SetReadDeadline(time.Now().Add(headerWait))
			b, err := readCounted(c, 8+1)
			_ = c.SetReadDeadline(time.Time{})
			if err != nil {
				_ = call.Refuse(BadHeader, err.Error())
			} else {
				call.Lease = binary.BigEndian.Uint64(b)
				call.Name, call.AsksDistance = strings.CutPrefix(printable(string(b[8:])), askPrefix)
				g.answer(call)
			}
			// The stream has a buffer until the host closes it too, or gatewayCloseWait is over.
			_, _ = c.Close(), c.SetReadDeadline(time.Time{})
			_, _ = io.Copy(io.Discard, s)
		}()
	}
}

// Call connects the task of a lease to a private name. The gateway answers once a task of that
// service has the connection. The error is *Refused if the gateway declined.
func (u *Uplink) Call(ctx context.Context, lease uint64, name string) (net.Conn, error) {
	s, err := u.session.OpenStream()
	if errors.Is(err, yamux.ErrRemoteGoAway) {
		return nil, errors.New("the gateway is too old for private names")
	}
	if err != nil {
		return nil, err
	}
	c := newConn(s, u.session, u.wire)
	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })
	if err = writeCounted(c, append(binary.BigEndian.AppendUint64([]byte{0}, lease), name...)); err == nil {
		err = readAnswer(c)
	}
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}
