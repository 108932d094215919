package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/yamux"

	"github.com/joulecloud/joule/driver/session"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// workingHost simulates a host's hostd and Nomad client. It goes through the front door, takes
// allocations, opens their leases and reports usage, but runs no process.
type workingHost struct {
	idleHost
	simulator *hostSimulator
	name      string
	node      string // its ID and its secret
	sessions  *session.Sessions
	link      *yamux.Session
	idle      chan *nomadStream

	mu      sync.Mutex
	leases  map[wire.LeaseID]bool
	records []wire.Record // not yet settled
}

// Leases implements session.Host.
func (h *workingHost) Leases() []wire.LeaseID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Sorted(maps.Keys(h.leases))
}

// Pending implements session.Host.
func (h *workingHost) Pending(limit int) ([]wire.Record, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.records[:min(limit, len(h.records))]), nil
}

// Settled implements session.Host.
func (h *workingHost) Settled(outcomes []session.Outcome) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range outcomes {
		h.records = slices.DeleteFunc(h.records, func(r wire.Record) bool { return r.Lease == o.Lease && r.Seq == o.Seq })
		switch o.Status { // a record is sent again if its session has broken
		case joulev1.RecordStatus_RECORD_STATUS_ACCEPTED, joulev1.RecordStatus_RECORD_STATUS_REPEAT, joulev1.RecordStatus_RECORD_STATUS_OLD:
			h.simulator.emit(hostEvent{Settled: true})
		default:
			h.simulator.emit(hostEvent{Failure: fmt.Sprint("a record is ", o.Status)})
		}
	}
	return nil
}

// nomadStream carries one call after the other.
type nomadStream struct {
	out     *bufio.Writer
	encoder *codec.Encoder
	decoder *codec.Decoder
}

var nomadCodec = &codec.MsgpackHandle{}

// The first byte of a connection to Nomad's RPC port, and of a stream in it.
const (
	nomadPlainRPC  = 1
	nomadMultiplex = 6
)

func newNomadStream(conn net.Conn) *nomadStream {
	out := bufio.NewWriterSize(conn, 512)
	_ = out.WriteByte(nomadPlainRPC) // a buffer with room doesn't fail
	return &nomadStream{out, codec.NewEncoder(out, nomadCodec), codec.NewDecoder(bufio.NewReaderSize(conn, 512), nomadCodec)}
}

func (s *nomadStream) call(method string, request map[string]any, reply any) error {
	request["Region"] = "global"
	err := errors.Join(s.encoder.Encode(map[string]any{"ServiceMethod": method, "Seq": 1}), s.encoder.Encode(request), s.out.Flush())
	if err != nil {
		return err
	}
	var header struct{ Error string }
	if err := s.decoder.Decode(&header); err != nil {
		return err
	}
	err = s.decoder.Decode(reply)
	if header.Error != "" {
		return fmt.Errorf("%s: %s", method, header.Error)
	}
	return err
}

// call reuses idle streams, as Nomad's client does.
func (h *workingHost) call(method string, request map[string]any, reply any) error {
	var stream *nomadStream
	select {
	case stream = <-h.idle:
	default:
		conn, err := h.link.Open()
		if err != nil {
			return err
		}
		stream = newNomadStream(conn)
	}
	request["AuthToken"] = h.node
	err := stream.call(method, request, reply)
	if err == nil {
		h.idle <- stream
	}
	return err
}

// join links the host to Nomad and registers its node.
func (h *workingHost) join(ctx context.Context, server string) error {
	conn, err := h.sessions.DialNomad(ctx, server, "127.0.0.1:4647")
	if err != nil {
		return err
	}
	if _, err := conn.Write([]byte{nomadMultiplex}); err != nil {
		return err
	}
	config := yamux.DefaultConfig()
	config.LogOutput, config.ConnectionWriteTimeout = io.Discard, time.Minute
	h.link, err = yamux.Client(conn, config)
	if err != nil {
		return err
	}
	return h.register()
}

func (h *workingHost) register() error {
	return h.call("Node.Register", map[string]any{"Node": simulatedNode(h.name, h.node)}, &struct{}{})
}

// sendHeartbeats keeps the node ready, at the interval that Nomad asks for.
func (h *workingHost) sendHeartbeats(context.Context) error {
	for {
		var reply struct{ HeartbeatTTL time.Duration }
		err := h.call("Node.UpdateStatus", map[string]any{"NodeID": h.node, "Status": "ready"}, &reply)
		if err != nil { // the ledger has new attributes for the node
			reply.HeartbeatTTL = rand.N(time.Second)
			err = h.register()
		}
		if err != nil {
			return err
		}
		time.Sleep(reply.HeartbeatTTL)
	}
}

// takeAllocations runs each allocation that Nomad places on the node.
func (h *workingHost) takeAllocations(ctx context.Context) error {
	seen := map[string]bool{}
	for index := uint64(0); ; {
		var list struct {
			Allocs map[string]uint64
			Index  uint64
		}
		err := h.call("Node.GetClientAllocs", map[string]any{"NodeID": h.node, "SecretID": h.node, "MinQueryIndex": index, "AllowStale": true}, &list)
		if err != nil {
			return err
		}
		index = max(list.Index, 1)
		for id := range list.Allocs {
			if !seen[id] {
				seen[id] = true
				h.simulator.spawn(ctx, func(ctx context.Context) error { return h.runAllocation(ctx, id) })
			}
		}
	}
}

func (h *workingHost) runAllocation(ctx context.Context, id string) error {
	var reply struct{ Allocs []struct{ JobID string } }
	if err := h.call("Alloc.GetAllocs", map[string]any{"AllocIDs": []string{id}, "AllowStale": true}, &reply); err != nil {
		return err
	}
	inTime, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	grant, err := h.sessions.OpenLease(inTime, id, "t", id[:8])
	if err != nil {
		return err
	}
	began := time.Now()
	h.mu.Lock()
	h.leases[grant.Lease] = true
	h.mu.Unlock()
	if err := h.reportState(id, "running", "running"); err != nil {
		return err
	}
	h.simulator.emit(hostEvent{Started: reply.Allocs[0].JobID})

	var previous wire.Hash
	for seq := uint64(1); seq <= recordsPerTask; seq++ {
		time.Sleep(2 * time.Second)
		record := wire.Record{Lease: grant.Lease, Seq: seq, Epoch: grant.Epoch, Prev: previous, Known: ledger.KnownWall, Final: seq == recordsPerTask,
			Active: ledger.Totals{WallMs: uint64(time.Since(began).Milliseconds())}}
		previous = wire.HashRecord(wire.AppendRecord(nil, &record))
		h.report(record)
	}
	return h.reportState(id, "complete", "dead")
}

func (h *workingHost) report(record wire.Record) {
	h.mu.Lock()
	h.records = append(h.records, record)
	if record.Final {
		delete(h.leases, record.Lease)
	}
	h.mu.Unlock()
	h.sessions.Wake()
}

func (h *workingHost) reportState(alloc, clientStatus, taskState string) error {
	update := map[string]any{"ID": alloc, "NodeID": h.node, "ClientStatus": clientStatus, "TaskStates": map[string]any{"t": map[string]any{"State": taskState}}}
	return h.call("Node.UpdateAlloc", map[string]any{"Alloc": []any{update}}, &struct{}{})
}
