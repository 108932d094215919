package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// A server that was recovered from the loss of its majority has Config.Resume. That command must
// come before all others, so the leader proposes it first and starts no duty until then.

// resumeAgain is the time between two attempts.
const resumeAgain = time.Second

// runResume submits the command until some leader has applied it. Its key makes repeats harmless.
func (n *Node) runResume(ctx context.Context) {
	env := n.resume.Load()
	for env != nil {
		res, err := n.Submit(ctx, *env)
		if err == nil {
			n.resume.Store(nil)
			if res.Err() != nil {
				n.log.LogAttrs(ctx, slog.LevelError, "the ledger refuses to start the recovery", slog.Any("error", res.Err()))
			}
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(resumeAgain):
		}
	}
}

// pendingResume returns the command that must come first, or nil. It waits for the upgrade of a
// server that would stop at it.
func (n *Node) pendingResume() *ledger.Envelope {
	env := n.resume.Load()
	if env == nil || n.peers != nil && n.peers.Stopped(uint32(env.Command.Kind())) != "" {
		return nil
	}
	return env
}

// resumeFirst commits the pending command, if there is one.
func (n *Node) resumeFirst(ctx context.Context) error {
	env := n.pendingResume()
	if env == nil {
		return nil
	}
	if _, err := n.commit(ctx, encodeBatch([]ledger.Envelope{*env}), 1); err != nil {
		return err
	}
	n.resume.Store(nil)
	return nil
}
