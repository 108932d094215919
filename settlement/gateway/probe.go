package gateway

import (
	"context"
	"io"
	"time"
)

// A greeting is harmless to send, and its reply shows whether a task speaks a version of HTTP.
type greeting struct {
	text   string
	offset int // of want in the reply
	want   string
}

// firstSettings is the header of a first SETTINGS frame after its length: type, flags, stream.
const firstSettings = "\x04\x00\x00\x00\x00\x00"

var (
	greetHTTP1 = greeting{"OPTIONS * HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n", 0, "HTTP/1."}
	greetHTTP2 = greeting{"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00" + firstSettings, 3, firstSettings} // RFC 9113, 3.4
)

const (
	greetingWait  = 2 * time.Second
	greetingRetry = 10 * time.Second // for a task that hasn't replied
)

// versionProbe remembers how a task took a greeting.
type versionProbe struct {
	greeting
	lock    chan struct{} // has an element while a request uses the fields below
	replied bool
	speaks  bool
	retryAt time.Time
}

func newVersionProbe(g greeting) *versionProbe {
	return &versionProbe{greeting: g, lock: make(chan struct{}, 1)}
}

// speaks says whether the task speaks a probe's version of HTTP. It asks on a connection of
// its own, so that no user's request is at risk.
func (in *instance) speaks(ctx context.Context, p *versionProbe) (bool, error) {
	select {
	case p.lock <- struct{}{}:
		defer func() { <-p.lock }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if p.replied || time.Now().Before(p.retryAt) {
		return p.speaks, nil
	}
	c, err := in.fresh.DialContext(ctx, "", "")
	if err != nil {
		return false, err
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(greetingWait))
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	reply := make([]byte, p.offset+len(p.want))
	if _, err = io.WriteString(c, p.text); err == nil {
		_, err = io.ReadFull(c, reply)
	}
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	p.replied, p.retryAt = err == nil, time.Now().Add(greetingRetry)
	p.speaks = p.replied && string(reply[p.offset:]) == p.want
	return p.speaks, nil
}
