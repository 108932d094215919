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
	current := n.machine.ledger.Revision()
	n.machine.mu.RUnlock()
	if current == ledger.RevisionLast || !n.store.IsLeader() {
		return nil
	}
	// Take the newest revision that every server knows. An older server would stop at any other, and the cluster could lose
	// its majority in the middle of an upgrade.
	for revision := ledger.RevisionLast; revision > current; revision-- {
		cmd := revision.Command()
		if n.peers == nil || n.peers.AllApply(uint32(cmd.Kind())) {
			_, err := n.commit(ctx, encodeBatch([]ledger.Envelope{{Command: cmd}}), 1)
			return err
		}
	}
	return nil
}
