package evm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
)

const (
	unminedMax = 16     // what geth's pool guarantees an account
	spareGas   = 25_000 // for each payout: a transfer costs more if its payee's balance has become 0 since the estimate

	transactions cashier.Table[*transaction] = "chain: transactions" // that aren't final
)

// transaction is what the wallet does with one nonce. Only its fees and its gas limit ever change.
type transaction struct {
	Nonce, Gas uint64
	Input      data
	Payouts    []string // the items' IDs
	Sum        int64    // in nJ

	Fees     fees
	Signed   data
	SignedAt time.Time
	Hashes   []string // of every version that was signed; any one may be mined

	After   uint64    `json:",omitzero"` // a block that was final when it was first signed; 0: unknown
	UsedBy  uint64    `json:",omitzero"` // a final block by which its nonce was used, though the node shows no transfer
	Missing time.Time `json:",omitzero"` // since when that is so
}

func (t *transaction) key() string { return fmt.Sprintf("%020d", t.Nonce) }

// fees are in wei for one gas.
type fees struct{ Tip, Cap uint64 }

func readTransactions(store *cashier.Store, table cashier.Table[*transaction]) (open []*transaction, _ error) {
	err := store.Do(func(tx *cashier.Tx) {
		for _, t := range table.All(tx) {
			open = append(open, t)
		}
	})
	return open, err
}

// Pay implements cashier.Payer.
func (p *Provider) Pay(ctx context.Context, d *cashier.Desk, payouts []*cashier.Item) error {
	open, err := readTransactions(d.Store, transactions)
	if err != nil {
		return err
	}
	doubtful, err := readTransactions(d.Store, unexplained)
	if err != nil || len(open)+len(doubtful)+len(payouts) == 0 {
		return err
	}
	final, err := p.connect(ctx, d.Store)
	if err != nil {
		return err
	}
	found, err := p.askAgain(ctx, d.Store, doubtful, final)
	if err != nil || found { // a payout that a person has retried may be among those found
		return err
	}
	mined, err := p.node.nonce(ctx, p.wallet.address, "latest")
	if err != nil {
		return err
	}
	n, _ := slices.BinarySearchFunc(open, mined, func(t *transaction, nonce uint64) int { return cmp.Compare(t.Nonce, nonce) })
	err = p.settle(ctx, d.Store, open[:n], final)
	for _, t := range open[n:] {
		pushErr := p.push(ctx, d.Store, t)
		err = errors.Join(err, pushErr)
		if pushErr != nil && !errors.Is(pushErr, errSlow) {
			return err
		}
	}
	claimed := slices.DeleteFunc(payouts, func(it *cashier.Item) bool { return it.State != cashier.Claimed })
	if len(claimed) == 0 {
		return err
	}
	return errors.Join(err, p.start(ctx, d.Store, claimed, open[n:], mined, final))
}

// market is what a transaction has to pay now.
type market struct {
	fees        // these leave room for the base fee to double
	base uint64 // of the latest block
}

func (p *Provider) marketFees(ctx context.Context) (market, error) {
	head, err := p.node.block(ctx, "latest")
	if err != nil {
		return market{}, err
	}
	tip, err := ask[quantity](ctx, p.node, "eth_maxPriorityFeePerGas")
	offer := fees{Tip: min(uint64(tip), p.maxFee), Cap: min(uint64(2*head.BaseFeePerGas+tip), p.maxFee)}
	return market{offer, uint64(head.BaseFeePerGas)}, err
}

// sign stores a new version of a transaction.
func (p *Provider) sign(tx *cashier.Tx, t *transaction) {
	t.Signed, t.SignedAt = p.wallet.sign(t, p.token), time.Now()
	hash := keccak(t.Signed).String()
	t.Hashes = append(t.Hashes, hash)
	transactions.Put(tx, t.key(), t)
	for _, id := range t.Payouts {
		it := tx.Item(id)
		if len(t.Hashes) == 1 {
			it.Become(cashier.Sent, "")
		}
		it.Note = fmt.Sprintf("%s, nonce %d", hash, t.Nonce)
		tx.Save(it)
	}
}

func (p *Provider) broadcast(ctx context.Context, t *transaction) error {
	_, err := ask[string](ctx, p.node, "eth_sendRawTransaction", t.Signed)
	if err == nil || says(err, "already known", "alreadyknown", "known transaction", "already imported") {
		return nil
	}
	return fmt.Errorf("nonce %d of wallet %s: %w", t.Nonce, p.wallet.address, err)
}

// freeNonce returns the nonce for a new transaction. If the wallet has sent some that the store doesn't know,
// the store may be an old copy, and they may have paid the claimed payouts. It holds those for a person.
func (p *Provider) freeNonce(ctx context.Context, store *cashier.Store, claimed []*cashier.Item, mined uint64) (next uint64, _ error) {
	pending, err := p.node.nonce(ctx, p.wallet.address, "pending")
	if err != nil {
		return 0, err
	}
	var foreign error
	err = store.Do(func(tx *cashier.Tx) {
		var known bool
		next, known = positions.Get(tx, nextNonce)
		if pending > next && (known || pending > mined) {
			foreign = fmt.Errorf("wallet %s has sent transactions that the store doesn't know, with the nonces %d to %d", p.wallet.address, next, pending-1)
		}
		if pending > mined { // one that isn't mined may yet be dropped, and leave a gap
			return
		}
		next = max(next, mined)
		positions.Put(tx, nextNonce, next)
		if foreign != nil {
			for _, it := range claimed {
				it.Held = foreign.Error() + ": find out whether they paid this"
			}
			tx.Save(claimed...)
		}
	})
	return next, errors.Join(err, foreign)
}

// start binds claimed payouts to nonces and sends them, as far as the wallet's coins go.
func (p *Provider) start(ctx context.Context, store *cashier.Store, claimed []*cashier.Item, unmined []*transaction, mined, final uint64) error {
	nonce, err := p.freeNonce(ctx, store, claimed, mined)
	if err != nil {
		return err
	}
	funds, err := p.read(ctx, "balanceOf(address)", word(p.wallet.address[:]))
	if err != nil {
		return err
	}
	market, err := p.marketFees(ctx)
	if err != nil {
		return err
	}
	for _, t := range unmined {
		funds.Sub(funds, p.units(t.Sum))
	}
	claimed, trouble := p.affordable(claimed, funds)
	batches := slices.Collect(slices.Chunk(claimed, p.batch))
	for i := 0; i < len(batches) && nonce < mined+unminedMax; i++ {
		t := &transaction{Nonce: nonce, Fees: market.fees, After: final}
		err := p.fill(ctx, t, batches[i])
		if _, refused := errors.AsType[*refusal](err); refused && len(batches[i]) > 1 { // the token has no multicall, or refuses one payee
			batches = slices.AppendSeq(batches, slices.Chunk(batches[i], 1))
			continue
		} else if refused {
			trouble = errors.Join(trouble, fmt.Errorf("%s: %w", batches[i][0].ID, err))
			continue
		}
		if err == nil {
			err = p.bindAndSend(ctx, store, t)
		}
		nonce++
		if err != nil {
			return err
		}
	}
	return trouble
}

// affordable returns the payouts that funds cover, and an error if that isn't all of them.
func (p *Provider) affordable(claimed []*cashier.Item, funds *big.Int) (covered []*cashier.Item, lack error) {
	for _, it := range claimed {
		if units := p.units(it.Amount); units.Cmp(funds) <= 0 {
			covered, funds = append(covered, it), funds.Sub(funds, units)
		} else if lack == nil {
			lack = fmt.Errorf("wallet %s has too few coins for %s (%s)", p.wallet.address, it.ID, it.Value())
		}
	}
	return covered, lack
}

// fill puts payouts into a transaction, and has the node try it.
func (p *Provider) fill(ctx context.Context, t *transaction, payouts []*cashier.Item) (err error) {
	for _, it := range payouts {
		t.Payouts, t.Sum = append(t.Payouts, it.ID), t.Sum+it.Amount
	}
	if t.Input, err = p.encodePayouts(payouts); err != nil {
		return err
	}
	_, t.Gas, err = p.estimateGas(ctx, t)
	return err
}

// estimateGas returns what a transaction needs now, and a limit with room to spare.
func (p *Provider) estimateGas(ctx context.Context, t *transaction) (needed, limit uint64, _ error) {
	gas, err := ask[quantity](ctx, p.node, "eth_estimateGas", p.callOf(t.Input))
	return uint64(gas), uint64(gas+gas/4) + spareGas*uint64(len(t.Payouts)), err
}

func (p *Provider) bindAndSend(ctx context.Context, store *cashier.Store, t *transaction) error {
	if err := store.Do(func(tx *cashier.Tx) {
		p.sign(tx, t)
		positions.Put(tx, nextNonce, t.Nonce+1)
	}); err != nil {
		return err
	}
	return p.broadcast(ctx, t)
}
