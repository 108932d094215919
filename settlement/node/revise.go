package node

import (
	"context"

	"github.com/joulecloud/joule/settlement/ledger"
)

// reviseRules has the leader switch the ledger to this version's rules, once every
// server knows them. It runs before other commands and not at the start, so that a
// new cluster stays without history and can take a backup.
func (n *Node) reviseRules(ctx context.Context) error {
	n.machine.mu.RLock()
	revised := n.machine.ledger.Revised()
	n.machine.mu.RUnlock()
	if revised || !n.store.IsLeader() || n.peers != nil && !n.peers.AllApply(uint32(ledger.KindReviseRules)) {
		return nil
	}
	_, err := n.commit(ctx, encodeBatch([]ledger.Envelope{{Command: &ledger.ReviseRules{}}}), 1)
	return err
}
