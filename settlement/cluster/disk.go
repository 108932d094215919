package cluster

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/joulecloud/joule/raftstore"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/node"
)

// watchDisk hands the leadership to another server while this server's disk is stalled. It takes
// no lock that a write may hold, and logs last, since the log may be on the same disk.
func (a *Agent) watchDisk(ctx context.Context, n *node.Node) {
	tick := time.NewTicker(a.cfg.Interval / 4)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		stalled := n.Store().DiskStalled()
		if stalled == 0 || !n.Store().IsLeader() {
			continue
		}
		successor, ok := a.successor(ctx, n.Store().Peers())
		if !ok {
			continue
		}
		inTime, cancel := context.WithTimeout(ctx, describeTimeout)
		err := n.Store().HandOver(inTime, successor)
		cancel()
		a.log.LogAttrs(ctx, slog.LevelError, "this server's disk has stalled: it hands the leadership over",
			slog.Duration("for", stalled), slog.String("to", successor.ID), slog.Any("error", err))
	}
}

// successor returns the other voter with the longest log. It returns false unless the voters
// with working disks are a majority without this server.
func (a *Agent) successor(ctx context.Context, members []raftstore.Peer) (best raftstore.Peer, ok bool) {
	voters := slices.DeleteFunc(members, func(m raftstore.Peer) bool { return m.Nonvoter })
	var addrs []string
	for _, m := range voters {
		if m.ID != a.cfg.ID {
			addrs = append(addrs, m.Addr)
		}
	}
	answers := a.askAll(ctx, addrs)
	var longest *joulev1.DescribeResponse
	working := 0
	for _, m := range voters {
		d := answers[m.Addr]
		if d.GetId() != m.ID || d.DiskStalledMs > 0 || d.Installing {
			continue
		}
		working++
		if longest == nil || d.LastIndex > longest.LastIndex {
			best, longest = m, d
		}
	}
	return best, 2*working > len(voters)
}
