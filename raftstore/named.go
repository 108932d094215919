package raftstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// hashicorp/raft identifies servers by id but calls whoever answers at an address. After a
// disk is replaced or addresses change, that may be another server. Its votes and
// acknowledgements would count for the wrong one, and committed entries could be lost. So
// each connection names the server that it is for, and any other server refuses it.

// The answers to a named connection.
const (
	muxTaken   byte = 'y'
	muxRefused byte = 'n' // another server is here
)

// idBytesMax bounds a server's id in a connection's name.
const idBytesMax = 1024

// named is a network transport whose connections say whom they are for.
type named struct {
	Transport

	mu    sync.Mutex
	moved map[configuredServer]raft.ServerAddress // present addresses of servers whose configured ones are outdated
}

// configuredServer is a server as Raft's configuration lists it.
type configuredServer struct {
	id   raft.ServerID
	addr raft.ServerAddress
}

func newNamed(t Transport) *named {
	return &named{Transport: t, moved: map[configuredServer]raft.ServerAddress{}}
}

// target returns "id@address", the form that muxStream.Dial takes.
func (t *named) target(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a, ok := t.moved[configuredServer{id, addr}]; ok {
		addr = a
	}
	return raft.ServerAddress(id) + "@" + addr
}

func splitNamed(to string) (id, addr string) {
	i := strings.LastIndexByte(to, '@')
	return to[:max(i, 0)], to[i+1:]
}

func (t *named) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	return t.Transport.AppendEntriesPipeline(id, t.target(id, target))
}

func (t *named) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	return t.Transport.AppendEntries(id, t.target(id, target), args, resp)
}

func (t *named) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.Transport.RequestVote(id, t.target(id, target), args, resp)
}

func (t *named) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.Transport.RequestPreVote(id, t.target(id, target), args, resp)
}

func (t *named) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return t.Transport.InstallSnapshot(id, t.target(id, target), args, resp, data)
}

func (t *named) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.Transport.TimeoutNow(id, t.target(id, target), args, resp)
}

// Moved redirects calls for a server from its configured address to a new one. After a
// power cut all addresses may have changed, and the configuration can't be updated without
// a leader.
func (s *Store) Moved(id, from, to string) {
	if s.named == nil {
		return
	}
	s.named.mu.Lock()
	defer s.named.mu.Unlock()
	s.named.moved[configuredServer{raft.ServerID(id), raft.ServerAddress(from)}] = raft.ServerAddress(to)
}

// Admitted records that the leader has added this server. Before that, it refuses the
// unnamed connections of servers older than 0.2, which must be meant for a predecessor at
// this address.
func (s *Store) Admitted() { s.admitted.Store(true) }

// dialRaft connects to the Raft side of the server id, and of no other one that
// may be at addr.
func (m *Mux) dialRaft(ctx context.Context, id, addr string) (net.Conn, error) {
	conn, err := m.dial(ctx, addr, muxNamed)
	if err != nil {
		return nil, err
	}
	answer, err := introduce(ctx, conn, id)
	m.mu.Lock()
	known := m.named[addr]
	m.named[addr] = known || err == nil
	m.mu.Unlock()
	switch {
	case err == nil && answer == muxTaken:
		return conn, nil
	case err == nil:
		err = fmt.Errorf("at %s is another server than %s", addr, id)
	case !known && ctx.Err() == nil: // it hung up: so do servers before version 0.2
		drop(conn)
		return m.dial(ctx, addr, muxRaft)
	}
	drop(conn)
	return nil, err
}

// drop closes a connection on which nothing more is expected.
func drop(c net.Conn) { _ = c.Close() }

func introduce(ctx context.Context, conn net.Conn, id string) (answer byte, err error) {
	if d, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(d); err != nil {
			return 0, err
		}
		defer func() { err = errors.Join(err, conn.SetDeadline(time.Time{})) }()
	}
	if _, err := conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(id))), id...)); err != nil {
		return 0, err
	}
	var b [1]byte
	_, err = io.ReadFull(conn, b[:])
	return b[0], err
}

// readName reads for whom a connection is.
func readName(conn io.Reader) (string, error) {
	var size [2]byte
	if _, err := io.ReadFull(conn, size[:]); err != nil {
		return "", err
	}
	n := binary.BigEndian.Uint16(size[:])
	if n == 0 || n > idBytesMax {
		return "", fmt.Errorf("a server's id has 1 to %d bytes, not %d", idBytesMax, n)
	}
	id := make([]byte, n)
	_, err := io.ReadFull(conn, id)
	return string(id), err
}

// takes reports whether a connection is for this server, and answers it.
func (s *muxStream) takes(c *muxConn) bool {
	if c.wanted == "" {
		return s.admitted.Load()
	}
	answer := muxRefused
	if c.wanted == s.id {
		answer = muxTaken
	}
	err := c.tcp.SetWriteDeadline(time.Now().Add(handshakeTimeout))
	if err == nil {
		_, err = c.Write([]byte{answer})
	}
	return errors.Join(err, c.tcp.SetWriteDeadline(time.Time{})) == nil && answer == muxTaken
}
