package relay

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/tasknet"
	"github.com/joulecloud/joule/driver/traffic"
	"github.com/joulecloud/joule/settlement/tunnel"
)

const (
	// slotWait is how long a stream waits for its task to get the slot and run. Gateways often
	// learn of a new holder before its host has thawed it.
	slotWait = time.Second
	dialWait = 2 * time.Second // the gateway gives up after five
)

// serve connects a stream to its task, or refuses it before any byte reaches the task.
func (ts *tasks) serve(req tunnel.Request, user net.Conn) {
	t, refused := ts.holder(req)
	if refused != nil {
		_ = req.Refuse(refused.Reason, refused.Message) // a gateway that is gone needs no answer
		return
	}
	conn, refused := t.connect()
	if refused != nil {
		_ = req.Refuse(refused.Reason, refused.Message)
		return
	}
	s := &stream{user, conn}
	if !ts.add(t, s) {
		_ = conn.Close() // nothing was sent on it
		_ = req.Refuse(tunnel.NotHolder, "the task has just lost its slot")
		return
	}
	defer ts.remove(t, s)
	if err := req.Take(); err != nil {
		_, _ = conn.Close(), user.Close()
		return
	}
	if req.Raw {
		tunnel.Splice(context.Background(), user, conn, func(from, to int) {
			if t.traffic != nil {
				_, _ = t.traffic.FromUsers(from), t.traffic.ToUsers(to) // a full disk ends no connection
			}
			ts.limit.wait(from, to)
		})
		return
	}
	if t.traffic != nil {
		conn = countingConn{conn, t.traffic, ts.limit}
	}
	tunnel.Join(user, conn)
}

// holder returns the task of the request's lease if it runs under exactly the request's
// epoch. It waits up to slotWait for that.
func (ts *tasks) holder(req tunnel.Request) (*task, *tunnel.Refused) {
	timeout := time.NewTimer(slotWait)
	defer timeout.Stop()
	for {
		t, changed := ts.find(req)
		atTimeout := &tunnel.Refused{Reason: tunnel.NotHolder, Message: "it hasn't got this epoch"}
		switch {
		case t == nil:
			return nil, &tunnel.Refused{Reason: tunnel.NoService, Message: "this host has no such lease with a service"}
		case req.Caller != t.Namespace && t.Namespace != "" && (t.Private || req.Caller != ""): // an older gateway takes every service for public
			return nil, &tunnel.Refused{Reason: tunnel.NotAllowed, Message: "a private name is for its own customer's tasks"}
		case t.Past >= req.Epoch, t.Epoch > req.Epoch, t.Epoch == req.Epoch && t.lapsed():
			return nil, &tunnel.Refused{Reason: tunnel.NotHolder}
		case t.Epoch == req.Epoch && t.Draining:
			return nil, &tunnel.Refused{Reason: tunnel.ShuttingDown, Message: "the task only finishes what it has"}
		case t.Epoch == req.Epoch && !t.Runs:
			// Wait: at a start or a thaw, hostd reports the epoch before it reports that the task runs.
			atTimeout = &tunnel.Refused{Reason: tunnel.NotRunning}
		case t.Epoch == req.Epoch:
			return t, nil
		}
		select {
		case <-changed:
		case <-timeout.C:
			return nil, atTimeout
		}
	}
}

// connect dials the task's port on its own loopback.
func (t *task) connect() (conn net.Conn, refused *tunnel.Refused) {
	ctx, cancel := context.WithTimeout(context.Background(), dialWait)
	defer cancel()
	var err error
	for _, ip := range []string{"127.0.0.1", "::1"} {
		conn, err = tasknet.DialTask(ctx, t.pid, net.JoinHostPort(ip, strconv.Itoa(t.Port)))
		if err == nil {
			return conn, nil
		}
		if !errors.Is(err, unix.ECONNREFUSED) {
			break
		}
	}
	switch {
	case errors.Is(err, tasknet.ErrHost):
		return nil, &tunnel.Refused{Reason: tunnel.NoService, Message: err.Error()}
	case errors.Is(err, os.ErrProcessDone), errors.Is(err, shim.ErrNotStarted), errors.Is(err, os.ErrNotExist):
		return nil, &tunnel.Refused{Reason: tunnel.NotRunning}
	case errors.Is(err, unix.ECONNREFUSED), errors.Is(err, unix.EADDRNOTAVAIL), errors.Is(err, unix.EAFNOSUPPORT):
		return nil, &tunnel.Refused{Reason: tunnel.NoListener, Message: "port " + strconv.Itoa(t.Port)}
	}
	return nil, &tunnel.Refused{Reason: tunnel.NoListener, Message: "port " + strconv.Itoa(t.Port) + ": no connection: " + err.Error()}
}

// countingConn counts the bytes on the task's end of a stream. The user's end must stay
// unwrapped, or the tunnel couldn't abort it.
type countingConn struct {
	net.Conn
	traffic *traffic.Counter
	limit   bandwidth
}

func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		_ = c.traffic.ToUsers(n) // a full disk ends no connection
		c.limit.wait(0, n)
	}
	return n, err
}

func (c countingConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if n > 0 {
		_ = c.traffic.FromUsers(n)
		c.limit.wait(n, 0)
	}
	return n, err
}
