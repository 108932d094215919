package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/joulecloud/joule/settlement/node"
)

// peers is what package cluster is to a real server: it forwards commands and reads to the
// leader, over the same bad network as Raft, and fetches the journal.
type peers struct {
	s    *server
	from *endpoint // of this process
}

var _ node.Peers = peers{}

func (peers) Stopped(uint32) string    { return "" }
func (peers) AllApply(uint32) bool     { return true }
func (peers) Clock() (time.Time, bool) { return time.Time{}, false }

// Propose implements node.Peers.
func (p peers) Propose(ctx context.Context, addr string, batch []byte) ([]byte, error) {
	p.s.c.count("forwarded commands")
	return forward(ctx, p, addr, func(ctx context.Context, n *node.Node) ([]byte, error) { return n.ProposeBatch(ctx, batch) })
}

// ReadIndex implements node.Peers.
func (p peers) ReadIndex(ctx context.Context, addr string, verify bool) (uint64, error) {
	p.s.c.count("forwarded reads")
	return forward(ctx, p, addr, func(ctx context.Context, n *node.Node) (uint64, error) { return n.ReadIndex(ctx, verify) })
}

// forward makes a call on another server. As over TCP, it is never repeated, but it can arrive after its caller has given up.
func forward[T any](ctx context.Context, p peers, addr string, call func(context.Context, *node.Node) (T, error)) (T, error) {
	var none T
	c, to := p.s.c, raft.ServerAddress(addr)
	target := c.servers[slices.IndexFunc(c.servers, func(s *server) bool { return s.id == addr })]
	n, life := target.live()
	if n == nil || p.from.isGone() {
		return none, &node.NotLeaderError{LeaderAddr: addr} // no connection
	}
	arrives, after, late := c.net.travel(p.from.addr, to)
	if late > 0 {
		go func() {
			time.Sleep(min(late, 5*time.Second)) // the final check waits for ten
			ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
			defer cancel()
			_, _ = call(ctx, n)
		}()
	}
	if !arrives || late > 0 {
		wait(ctx.Done(), callTimeout)
		return none, errNet
	}
	if !wait(ctx.Done(), after) {
		return none, ctx.Err()
	}
	result, err := call(ctx, n)
	arrives, after, _ = c.net.travel(to, p.from.addr)
	if _, now := target.live(); !arrives || now != life {
		wait(ctx.Done(), callTimeout)
		return none, errNet
	}
	if !wait(ctx.Done(), after) {
		return none, ctx.Err()
	}
	return result, overTheWire(err)
}

// overTheWire keeps of an error what cluster.toPeer and cluster.fromPeer keep.
func overTheWire(err error) error {
	if _, notLeader := errors.AsType[*node.NotLeaderError](err); notLeader {
		return &node.NotLeaderError{}
	}
	if err != nil {
		return errors.New(err.Error())
	}
	return nil
}

var errNoBlocks = errors.New("no server that has the blocks answers")

// Blocks implements node.Peers.
func (p peers) Blocks(ctx context.Context, from, to uint64, take func([]byte) error) error {
	c := p.s.c
	c.count("journals behind a snapshot")
	p.s.mu.Lock()
	hurt := p.s.hurt
	p.s.mu.Unlock()
	// The snapshot must be another server's, unless a flipped bit was taken for the journal's torn end.
	if !hurt && !c.net.wasGiven(p.from.addr) {
		c.tb.Errorf("%s: its own snapshot has block %d, and its journal ends at %d", p.s.id, to, from-1)
	}
	for range 10 {
		if !c.pause(ctx, 0, time.Second) {
			break
		}
		blocks := c.blocksOfAny(from, to)
		for _, b := range blocks {
			if err := take(b); err != nil {
				return err
			}
		}
		if blocks != nil {
			return nil
		}
	}
	return fmt.Errorf("%w: %d to %d", errNoBlocks, from, to)
}

// blocksOfAny returns blocks from a running server that can read them all; nil if there is none.
func (c *cluster) blocksOfAny(from, to uint64) [][]byte {
	for _, s := range c.servers {
		n, _ := s.live()
		if n == nil {
			continue
		}
		var blocks [][]byte
		for encoded, err := range n.Journal().Encoded(from) {
			if err != nil {
				break
			}
			blocks = append(blocks, slices.Clone(encoded))
			if uint64(len(blocks)) > to-from {
				return blocks
			}
		}
	}
	return nil
}
