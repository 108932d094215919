package gateway

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
)

// A PostgreSQL client begins with a length and one of these codes, or the protocol's version.
// From version 17 on it may begin with TLS instead, and then insists on postgresALPN.
const (
	postgresCancel = 1234<<16 | 5678
	postgresSSL    = 1234<<16 | 5679
	postgresGSS    = 1234<<16 | 5680

	postgresALPN = "postgresql"
	postgresHead = 8 // length and code
	// cancelKeyMax is a process id and the longest secret, that of protocol 3.2.
	cancelKeyMax = 4 + 256
)

var errCancelled = errors.New("it only came to cancel a query")

// postgresCode returns the code of the packet that comes next; 0 if that is none of PostgreSQL's.
func postgresCode(c *peekConn) uint32 {
	if string(c.peek(1)) != "\x00" || c.peek(postgresHead) == nil {
		return 0
	}
	return binary.BigEndian.Uint32(c.ahead[4:])
}

// negotiatePostgres answers what a PostgreSQL client sends before TLS: no to GSSAPI, yes to TLS.
// It reads nothing of other clients.
func (s *Streams) negotiatePostgres(c *peekConn) (askedForTLS bool, err error) {
	answer := func(text string) {
		c.ahead = c.ahead[postgresHead:]
		_, err = io.WriteString(c, text)
	}
	if postgresCode(c) == postgresGSS {
		answer("N")
	}
	switch postgresCode(c) {
	case postgresSSL:
		answer("S")
		return true, err
	case postgresCancel:
		s.cancelQuery(c)
		return false, errCancelled
	}
	return false, err
}

func askPostgresForTLS(c net.Conn) error {
	if err := binary.Write(c, binary.BigEndian, [2]uint32{postgresHead, postgresSSL}); err != nil {
		return err
	}
	var answer [1]byte
	if _, err := io.ReadFull(c, answer[:]); err != nil || answer[0] == 'S' {
		return err
	}
	return errors.New("the service says passthrough = true, and its PostgreSQL has ssl = off")
}

// postgresError returns an ErrorResponse with the code for a rejected connection.
func postgresError(text string) string {
	fields := "SFATAL\x00VFATAL\x00C08004\x00M" + text + "\x00\x00"
	return string(binary.BigEndian.AppendUint32([]byte{'E'}, uint32(4+len(fields)))) + fields
}

// cancelQuery passes a CancelRequest on to the task that gave out its key, and reports whether
// that is known. psql sends one at Ctrl-C, without TLS and so without a server name.
func (s *Streams) cancelQuery(c *peekConn) bool {
	n := binary.BigEndian.Uint32(c.ahead)
	if n <= postgresHead || n > postgresHead+cancelKeyMax || c.peek(int(n)) == nil {
		return false
	}
	session, _ := s.sessions.Load(string(c.ahead[postgresHead:n]))
	b, ok := session.(*backend)
	if !ok {
		return false
	}
	if task, err := s.open(b.in, ""); err == nil {
		s.allowHandshake(task)
		_, _ = task.Write(c.ahead[:n])
		_, _ = task.Read(make([]byte, 1)) // the client takes the end of the connection for "done"
		_ = task.Close()
	}
	return true
}

// watchCancelKey remembers the key that the task gives its client, until forget.
func (s *Streams) watchCancelKey(b *backend) (forget func()) {
	var key string
	b.conn = &keyWatcher{Conn: b.conn, found: func(k string) {
		key = k
		s.sessions.LoadOrStore(key, b)
	}}
	return func() { s.sessions.CompareAndDelete(key, b) }
}

// keyWatcher looks for BackendKeyData in what a PostgreSQL server sends before it is ready for
// the first query.
type keyWatcher struct {
	net.Conn
	found   func(key string) // nil: the search is over
	pending []byte           // a message that isn't whole yet
}

// NetConn lets tunnel.Splice end the connection below.
func (w *keyWatcher) NetConn() net.Conn { return w.Conn }

func (w *keyWatcher) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	if w.found != nil && w.search(b[:n]) {
		w.found, w.pending = nil, nil
	}
	return n, err
}

func (w *keyWatcher) search(b []byte) (over bool) {
	const head, messageMax = 5, 16 << 10 // a type, and a length that counts itself
	for w.pending = append(w.pending, b...); len(w.pending) >= head; {
		kind, n := w.pending[0], binary.BigEndian.Uint32(w.pending[1:])
		switch {
		case kind == 'Z', n < head-1, n > messageMax:
			return true
		case len(w.pending) <= int(n):
			return false
		case kind == 'K':
			w.found(string(w.pending[head : 1+n]))
			return true
		}
		w.pending = w.pending[1+n:]
	}
	return false
}
