// Package hostcall makes the calls of JoinService for commands that run on a host.
package hostcall

import (
	"context"
	"crypto/ed25519"
	"errors"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/wire"
)

const serverWait = 10 * time.Second // before the next server is asked

// API has the procedures for Call.
type API = joulev1connect.JoinServiceClient

// Caller is a host and its cluster. It is not safe for concurrent use.
type Caller struct {
	Host    string
	Key     ed25519.PrivateKey
	Servers []string
	CAFile  string

	next int // index of the server that api dials
	api  API
}

// Auth signs a request.
func (c *Caller) Auth(method, body string) *joulev1.HostAuth {
	now := time.Now().UnixMilli()
	return &joulev1.HostAuth{Host: c.Host, UnixMs: now, Signature: ed25519.Sign(c.Key, wire.HostRequestSigningBytes(method, c.Host, now, body))}
}

// Request returns the request of a procedure that takes nothing but a signature.
func (c *Caller) Request(method string) *joulev1.HostRequest {
	return &joulev1.HostRequest{Auth: c.Auth(method, "")}
}

// State asks how the host stands.
func (c *Caller) State(ctx context.Context) (*joulev1.JoinedHost, error) {
	return Call(ctx, c, API.GetHostState, c.Request("GetHostState"))
}

// Call asks one server after the other until one answers, and stays with that one.
func Call[Req, Resp any](ctx context.Context, c *Caller, procedure func(API, context.Context, *Req) (*Resp, error), req *Req) (resp *Resp, err error) {
	err = errors.New("no settlement server is configured")
	for range c.Servers {
		if c.api == nil {
			if c.api, err = client.DialJoin(c.Servers[c.next], c.CAFile); err != nil {
				return nil, err
			}
		}
		ctx, cancel := context.WithTimeout(ctx, serverWait)
		resp, err = procedure(c.api, ctx, req)
		cancel()
		if !Temporary(err) {
			break
		}
		c.next, c.api = (c.next+1)%len(c.Servers), nil
	}
	return resp, err
}

// Reason returns why a server refused a call; 0 if none did.
func Reason(err error) joulev1.ErrorReason {
	if refused, ok := errors.AsType[*client.Error](err); ok {
		return refused.Reason
	}
	return 0
}

// Temporary reports whether a call may work later or on another server.
func Temporary(err error) bool {
	_, unreachable := errors.AsType[*client.UnreachableError](err)
	reason := Reason(err)
	return unreachable || errors.Is(err, context.DeadlineExceeded) || reason == joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE ||
		reason == joulev1.ErrorReason_ERROR_REASON_NOT_LEADER || reason == joulev1.ErrorReason_ERROR_REASON_OVERLOADED
}
