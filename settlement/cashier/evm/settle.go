package evm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/cashier"
)

// settle ends the transactions whose nonces a final block has used.
func (p *Provider) settle(ctx context.Context, store *cashier.Store, mined []*transaction, final uint64) error {
	for _, t := range mined {
		r, isFinal, err := p.outcome(ctx, t, final)
		if err != nil || !isFinal {
			return err
		}
		if err := store.Do(func(tx *cashier.Tx) { p.record(tx, t, r) }); err != nil {
			return err
		}
	}
	return nil
}

// outcome returns the receipt of the version that was mined, or nil if the node has none.
func (p *Provider) outcome(ctx context.Context, t *transaction, final uint64) (_ *receipt, isFinal bool, _ error) {
	for _, hash := range slices.Backward(t.Hashes) {
		r, err := ask[receipt](ctx, p.node, "eth_getTransactionReceipt", hash)
		if errors.Is(err, errNull) {
			continue
		} else if err != nil || uint64(r.BlockNumber) > final {
			return nil, false, err
		}
		if b, err := p.node.block(ctx, r.BlockNumber); err != nil || b.Hash == r.BlockHash { // else it is from a block that was given up
			return &r, true, err
		}
	}
	used, err := p.node.nonce(ctx, p.wallet.address, quantity(final))
	return nil, used > t.Nonce, err
}

// record marks as paid the payouts whose transfers the token has reported, and holds the others.
func (p *Provider) record(tx *cashier.Tx, t *transaction, r *receipt) {
	var made []transfer
	var doubt string
	switch {
	case r == nil:
		doubt = fmt.Sprintf("nonce %d is used, but the node has no receipt of %s: find out whether it was paid", t.Nonce, strings.Join(t.Hashes, " or "))
	case r.Status == 0:
		doubt = r.TransactionHash + " was reverted, so nothing was paid"
	default:
		made, doubt = p.transfers(r.Logs, outgoing), r.TransactionHash+" has succeeded without a transfer of this amount: find out what was paid"
	}
	for _, id := range t.Payouts {
		it := tx.Item(id)
		if i := slices.IndexFunc(made, func(m transfer) bool {
			return strings.EqualFold(m.other.String(), it.To) && m.units.Cmp(p.units(it.Amount)) == 0
		}); i >= 0 {
			it.MarkPaid(made[i].ref)
			made = slices.Delete(made, i, i+1)
		} else {
			it.Held = doubt
		}
		tx.Save(it)
	}
	transactions.Delete(tx, t.key())
}
