package evm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
)

// errSlow is trouble that keeps no other transaction from being sent.
var errSlow = errors.New("is not mined, though its fees and gas limit are enough")

// tooCheap reports whether the node has refused a transaction for its fees.
func tooCheap(err error) bool {
	return says(err, "underpriced", "fee", "gas price", "gasprice", "tip", "replacement") &&
		!says(err, "insufficient funds", "insufficientfunds", "balance", "configured cap", "too high")
}

// push sends an unmined transaction again if the node has lost it. After replace_after it signs a new
// version, if fees or gas are the obstacle.
func (p *Provider) push(ctx context.Context, store *cashier.Store, t *transaction) error {
	_, sendErr := ask[struct{}](ctx, p.node, "eth_getTransactionByHash", t.Hashes[len(t.Hashes)-1])
	if sendErr != nil && !errors.Is(sendErr, errNull) {
		return sendErr
	}
	if sendErr != nil {
		sendErr = p.broadcast(ctx, t)
	}
	_, refused := errors.AsType[*refusal](sendErr)
	if time.Since(t.SignedAt) < p.replaceAfter || sendErr != nil && !refused {
		return sendErr
	}
	if err := p.revise(ctx, t, sendErr); err != nil {
		return err
	}
	if err := store.Do(func(tx *cashier.Tx) { p.sign(tx, t) }); err != nil {
		return err
	}
	return p.broadcast(ctx, t)
}

// revise gives a stuck transaction a new gas limit, and higher fees if it needs them. It returns an error if
// no new version would help. refused is the node's answer to the present version, or nil if it has that.
func (p *Provider) revise(ctx context.Context, t *transaction, refused error) error {
	now, err := p.marketFees(ctx)
	if err != nil {
		return err
	}
	needed, limit, err := p.estimateGas(ctx, t)
	if _, reverts := errors.AsType[*refusal](err); reverts { // the nonce must be used all the same
		needed, limit = 0, t.Gas
	} else if err != nil {
		return err
	}
	wrongGas := needed > t.Gas || limit != t.Gas && says(refused, "gas too low", "gas limit", "intrinsic")
	belowMarket := t.Fees.Tip < now.Tip || t.Fees.Cap < now.base+now.Tip
	// A node replaces a transaction that it has only for higher fees.
	mustRaise := tooCheap(refused) || refused == nil && (belowMarket || wrongGas)
	switch {
	case mustRaise:
		raise := func(fee uint64) uint64 { return fee + fee/8 + 1 } // nodes want a tenth more
		t.Fees = fees{Tip: max(raise(t.Fees.Tip), now.Tip), Cap: max(raise(t.Fees.Cap), now.Cap)}
		if t.Fees.Cap > p.maxFee {
			return errors.Join(refused, fmt.Errorf("nonce %d is stuck, and chain.max_fee_gwei allows no higher fee", t.Nonce))
		}
	case refused == nil:
		return fmt.Errorf("nonce %d %w", t.Nonce, errSlow)
	case !wrongGas:
		return refused
	}
	t.Gas = limit
	return nil
}
