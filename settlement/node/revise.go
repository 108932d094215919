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
	once, twice, amended := n.machine.ledger.Revised(), n.machine.ledger.RevisedTwice(), n.machine.ledger.Amended()
	holds := n.machine.ledger.HoldsEarnings()
	n.machine.mu.RUnlock()
	var revision ledger.Command
	switch {
	case holds || !n.store.IsLeader():
		return nil
	case n.peers == nil || n.peers.AllApply(uint32(ledger.KindHoldingRevision)):
		revision = &ledger.SecondRevision{}
	case !amended && n.peers.AllApply(uint32(ledger.KindAmendedRevision)):
		revision = &ledger.SecondRevision{WithoutHolds: true}
	case !twice && n.peers.AllApply(uint32(ledger.KindSecondRevision)):
		revision = &ledger.SecondRevision{Unamended: true}
	case !once && n.peers.AllApply(uint32(ledger.KindReviseRules)):
		revision = &ledger.ReviseRules{}
	default:
		return nil
	}
	_, err := n.commit(ctx, encodeBatch([]ledger.Envelope{{Command: revision}}), 1)
	return err
}
