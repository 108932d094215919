package evm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
)

// unexplained has the final transactions whose payouts are held, because the node shows no transfer for them.
// It may only lag, so the cashier keeps asking.
const unexplained cashier.Table[*transaction] = "chain: unexplained"

// outcome is what the node knows of a transaction whose nonce a final block has used.
type outcome struct {
	receipt *receipt   // nil: it has none
	made    []transfer // by the receipt or the token's logs
}

func (o *outcome) reverted() bool {
	return o.receipt != nil && o.receipt.Status != nil && *o.receipt.Status == 0
}

// settle ends the transactions whose nonces a final block has used.
func (p *Provider) settle(ctx context.Context, store *cashier.Store, mined []*transaction, final uint64) error {
	for _, t := range mined {
		o, err := p.outcome(ctx, t, final)
		if err != nil || o == nil {
			return err
		}
		if err := store.Do(func(tx *cashier.Tx) { p.record(tx, t, o, final) }); err != nil {
			return err
		}
	}
	return nil
}

// outcome returns nil while the transaction's nonce isn't final.
func (p *Provider) outcome(ctx context.Context, t *transaction, final uint64) (*outcome, error) {
	r, err := p.receipt(ctx, t)
	if err != nil || r != nil && uint64(r.BlockNumber) > final {
		return nil, err
	}
	o := &outcome{receipt: r}
	if r == nil {
		used, err := p.node.nonce(ctx, p.wallet.address, quantity(final))
		if err != nil || used <= t.Nonce {
			return nil, err
		}
	} else if !o.reverted() {
		o.made = p.transfers(r.Logs, outgoing)
	}
	if len(o.made) > 0 || o.reverted() || t.After == 0 || t.UsedBy == 0 {
		return o, nil
	}
	err = p.scan(ctx, outgoing, t.After+1, t.UsedBy, func(found []transfer, _ uint64) error {
		for _, m := range found {
			if slices.Contains(t.Hashes, m.hash) {
				o.made = append(o.made, m)
			}
		}
		return nil
	})
	return o, err
}

// receipt returns the receipt of the version that was mined, or nil if the node has none.
func (p *Provider) receipt(ctx context.Context, t *transaction) (*receipt, error) {
	for _, hash := range slices.Backward(t.Hashes) {
		r, err := ask[receipt](ctx, p.node, "eth_getTransactionReceipt", hash)
		if errors.Is(err, errNull) {
			continue
		}
		if err != nil {
			return nil, err
		}
		b, err := p.node.block(ctx, r.BlockNumber)
		if err != nil && !errors.Is(err, errNull) {
			return nil, err
		}
		if err == nil && b.Hash == r.BlockHash { // else it is from a block that was given up
			return &r, nil
		}
	}
	return nil, nil
}

// record marks as paid the payouts whose transfers the token has reported, and holds the others. If the node
// shows nothing at all, it first gets replace_after to catch up.
func (p *Provider) record(tx *cashier.Tx, t *transaction, o *outcome, final uint64) {
	if len(o.made) == 0 && !o.reverted() {
		if t.Missing.IsZero() {
			t.Missing, t.UsedBy = time.Now(), final
		}
		if time.Since(t.Missing) < p.replaceAfter {
			transactions.Put(tx, t.key(), t)
			return
		}
		unexplained.Put(tx, t.key(), t)
	}
	for _, it := range p.markPaid(tx, t.Payouts, o.made) {
		it.Held = o.doubt(t)
		tx.Save(it)
	}
	transactions.Delete(tx, t.key())
}

func (o *outcome) doubt(t *transaction) string {
	switch {
	case o.receipt == nil:
		return fmt.Sprintf("nonce %d is used, but the node has no receipt of %s: find out whether it was paid", t.Nonce, strings.Join(t.Hashes, " or "))
	case o.reverted():
		return o.receipt.TransactionHash + " was reverted, so nothing was paid"
	}
	return o.receipt.TransactionHash + " has succeeded without a transfer of this amount: find out what was paid"
}

// markPaid gives each open payout one of the transfers, and returns those that none fits.
func (p *Provider) markPaid(tx *cashier.Tx, payouts []string, made []transfer) (unpaid []*cashier.Item) {
	made = slices.Clone(made)
	for _, id := range payouts {
		it := tx.Item(id)
		if it == nil || !it.Open() || it.State == cashier.Paid {
			continue
		}
		i := slices.IndexFunc(made, func(m transfer) bool {
			return strings.EqualFold(m.other.String(), it.To) && m.units.Cmp(p.units(it.Amount)) == 0
		})
		if i < 0 {
			unpaid = append(unpaid, it)
			continue
		}
		it.MarkPaid(made[i].ref)
		tx.Save(it)
		made = slices.Delete(made, i, i+1)
	}
	return unpaid
}

// askAgain looks for the transfers of unexplained transactions, and reports whether it has found any. It asks a
// last time after a person's retry or fail, which a transfer overrules.
func (p *Provider) askAgain(ctx context.Context, store *cashier.Store, doubtful []*transaction, final uint64) (found bool, _ error) {
	for _, t := range doubtful {
		o, err := p.outcome(ctx, t, final)
		if err != nil {
			return false, err
		}
		if o == nil {
			return false, fmt.Errorf("the node lags: it no longer shows nonce %d as used", t.Nonce)
		}
		found = found || len(o.made) > 0
		err = store.Do(func(tx *cashier.Tx) {
			unpaid := p.markPaid(tx, t.Payouts, o.made)
			t.Payouts = nil
			for _, it := range unpaid {
				if it.Held != "" && it.State == cashier.Sent && len(o.made) == 0 {
					t.Payouts = append(t.Payouts, it.ID)
				}
			}
			if len(t.Payouts) == 0 {
				unexplained.Delete(tx, t.key())
			} else {
				unexplained.Put(tx, t.key(), t)
			}
		})
		if err != nil {
			return false, err
		}
	}
	return found, nil
}

// confirmHeld marks as paid the held payouts whose transfers a comparison has listed. Their holds name the hashes.
func (p *Provider) confirmHeld(store *cashier.Store, sent []cashier.Payment) error {
	open, err := store.OpenItems(p.Name())
	if err != nil {
		return err
	}
	taken := map[string]bool{}
	for _, it := range open {
		taken[it.Ref] = true
	}
	for _, it := range open {
		if it.State != cashier.Sent || it.Held == "" {
			continue
		}
		i := slices.IndexFunc(sent, func(m cashier.Payment) bool {
			return !taken[m.Ref] && strings.Contains(it.Held, hashOf(m.Ref)) && m.Amount == it.Amount && strings.EqualFold(m.Text, it.To)
		})
		if i < 0 {
			continue
		}
		taken[sent[i].Ref] = true
		it.MarkPaid(sent[i].Ref)
		if err := store.Save(it); err != nil {
			return err
		}
	}
	return nil
}

func hashOf(ref string) string {
	hash, _, _ := strings.Cut(ref, ":")
	return hash
}
