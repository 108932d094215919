package tunnel

import (
	"errors"
	"net"
	"sync"
	"syscall"
	"time"
)

// abortGrace is how long the gateway has to read a task's last bytes before the stream is
// aborted, which discards them. A task that refuses an upload typically answers and resets its
// connection in the same moment.
const abortGrace = 250 * time.Millisecond

// Join carries bytes between a stream that was taken and the task's connection until
// either ends, closes both, and says how many went each way. A user who is gone ends the
// task's connection at once, so that it stops working for nobody.
func Join(user, task net.Conn) (fromUser, toUser int64) {
	t := &taskConn{conn: task}
	end := func() {
		_ = task.Close()
		_ = user.Close()
	}
	userEnded := make(chan struct{})
	go func() {
		defer close(userEnded)
		defer end()
		_ = carry(t, user, func(int) {}) // how it ended doesn't matter: it is over
	}()
	err := carry(user, t, func(n int) { toUser += int64(n) })
	if err != nil || t.wasReset() { // the task broke off, and so does its answer
		select {
		case <-userEnded:
		case <-time.After(time.Until(t.lastRead.Add(abortGrace))):
		}
		Abort(user)
	}
	end()
	<-userEnded
	return t.written, toUser
}

// taskConn is the task's side of a Join.
type taskConn struct {
	conn     net.Conn
	lastRead time.Time

	writing  sync.Mutex
	written  int64
	writeErr error
}

func (t *taskConn) Read(b []byte) (int, error) {
	n, err := t.conn.Read(b)
	if n > 0 {
		t.lastRead = time.Now()
	}
	return n, err
}

// Write discards what the task no longer takes, because its answer may still have to be read.
func (t *taskConn) Write(b []byte) (int, error) {
	t.writing.Lock()
	defer t.writing.Unlock()
	if t.writeErr == nil {
		var n int
		n, t.writeErr = t.conn.Write(b)
		t.written += int64(n)
	}
	return len(b), nil
}

// wasReset ends writing and says whether a write met a reset. The kernel reports a reset only
// once, so the reader has then seen an ordinary end.
func (t *taskConn) wasReset() bool {
	_ = t.conn.SetWriteDeadline(time.Now())
	t.writing.Lock()
	defer t.writing.Unlock()
	return errors.Is(t.writeErr, syscall.ECONNRESET)
}
