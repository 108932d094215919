package evm

import (
	"context"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

const (
	positions cashier.Table[uint64] = "chain: positions"

	nextBlock     = "next block"      // to look for deposits in
	firstNewBlock = "first new block" // that wasn't final when the store began
	nextNonce     = "next nonce"
)

// scan visits the wallet's transfers in some blocks, a range at a time.
func (p *Provider) scan(ctx context.Context, dir direction, first, last uint64, visit func(found []transfer, upTo uint64) error) error {
	for first <= last {
		found, upTo, err := p.readRange(ctx, dir, first, last)
		if err != nil {
			return err
		}
		if err := visit(found, upTo); err != nil {
			return err
		}
		first = upTo + 1
	}
	return nil
}

// readRange returns the wallet's transfers in as many blocks as the node gives at once. It leaves out what fills
// the wallet, and what is below one nJ: anybody can make a token report a transfer of nothing.
func (p *Provider) readRange(ctx context.Context, dir direction, first, last uint64) (_ []transfer, upTo uint64, _ error) {
	topics := []any{transferTopic, nil, nil}
	topics[dir] = word(p.wallet.address[:])
	for blocks := min(p.logRange, last-first+1); ; blocks /= 2 {
		upTo = first + blocks - 1
		events, err := ask[[]event](ctx, p.node, "eth_getLogs", map[string]any{"address": data(p.token[:]), "topics": topics, "fromBlock": quantity(first), "toBlock": quantity(upTo)})
		if blocks > 1 && says(err, "range", "more than", "too many", "too large", "exceed", "limit") {
			continue
		}
		found := slices.DeleteFunc(p.transfers(events, dir), func(t transfer) bool { return dir == incoming && p.own[t.other] || t.units.Cmp(p.unitsPerNJ) < 0 })
		return found, upTo, err
	}
}

func (p *Provider) payment(kind cashier.Kind, t transfer) cashier.Payment {
	out := cashier.Payment{Kind: kind, Ref: t.ref, Currency: money.Joule, Text: t.other.String()}
	if nj := new(big.Int).Quo(t.units, p.unitsPerNJ); nj.IsInt64() {
		out.Amount = nj.Int64()
	} else {
		out.Held = fmt.Sprintf("amount: %s nJ is more than all JOULE", nj)
	}
	return out
}

// Collect implements cashier.Provider.
func (p *Provider) Collect(ctx context.Context, d *cashier.Desk) error {
	_, err := p.collect(ctx, d)
	return err
}

func (p *Provider) collect(ctx context.Context, d *cashier.Desk) (final uint64, err error) {
	if final, err = p.connect(ctx, d.Store); err != nil {
		return 0, err
	}
	var next, firstNew uint64
	if err := d.Store.Do(func(tx *cashier.Tx) {
		var begun bool
		next, begun = positions.Get(tx, nextBlock)
		if !begun {
			positions.Put(tx, nextBlock, 0)
			positions.Put(tx, firstNewBlock, final+1)
		}
		firstNew, _ = positions.Get(tx, firstNewBlock)
	}); err != nil {
		return 0, err
	}
	next = max(next, p.firstBlock)
	if next < firstNew {
		if err := p.collectOld(ctx, d, next, min(final, firstNew-1)); err != nil {
			return 0, err
		}
	}
	return final, p.collectNew(ctx, d, max(next, firstNew), final)
}

// collectOld holds the deposits from before the store that the ledger lacks. Nothing says what people have
// done about them, or who had the sender's address then.
func (p *Provider) collectOld(ctx context.Context, d *cashier.Desk, first, last uint64) error {
	var booked map[string]string
	return p.scan(ctx, incoming, first, last, func(found []transfer, upTo uint64) (err error) {
		if len(found) > 0 && booked == nil {
			if booked, err = d.BookedAccounts(ctx); err != nil {
				return err
			}
		}
		return d.Store.Do(func(tx *cashier.Tx) {
			for _, t := range found {
				old := p.payment(cashier.Deposit, t)
				old.Account = booked[t.ref]
				if old.Account+old.Held == "" {
					old.Held = "it is older than the cashier's store: find out whether it was sent back or booked by hand"
				}
				d.Receive(tx, old)
			}
			positions.Put(tx, nextBlock, upTo+1)
		})
	})
}

func (p *Provider) collectNew(ctx context.Context, d *cashier.Desk, first, last uint64) error {
	var owners map[string][]string
	return p.scan(ctx, incoming, first, last, func(found []transfer, upTo uint64) (err error) {
		if len(found) > 0 && owners == nil {
			if owners, err = d.Books.Owners(ctx, money.Joule); err != nil {
				return err
			}
		}
		return d.Store.Do(func(tx *cashier.Tx) {
			for _, t := range found {
				d.Receive(tx, p.deposit(t, owners[t.other.String()]))
			}
			positions.Put(tx, nextBlock, upTo+1)
		})
	})
}

// deposit credits a transfer to the only owner of its sender. It isn't matched again later, for then anybody
// could take a stranger's coins by registering their address.
func (p *Provider) deposit(t transfer, owners []string) cashier.Payment {
	out := p.payment(cashier.Deposit, t)
	switch {
	case out.Held != "":
	case len(owners) == 0:
		out.Held = "the sender is nobody's registered address"
	case len(owners) > 1 || cashier.CheckAccount(owners[0], money.Joule) != nil:
		out.Held = "the sender is registered by " + strings.Join(owners, " and ")
	default:
		out.Account = owners[0]
	}
	return out
}

// List implements cashier.Provider. It leaves out the payouts that have become final since the last round.
func (p *Provider) List(ctx context.Context, d *cashier.Desk, _ time.Time) ([]cashier.Payment, error) {
	final, err := p.collect(ctx, d)
	if err != nil {
		return nil, err
	}
	received, err := p.list(ctx, d, incoming, cashier.Deposit, final)
	if err != nil {
		return nil, err
	}
	sent, err := p.list(ctx, d, outgoing, cashier.Payout, final)
	if err != nil {
		return nil, err
	}
	open, err := readTransactions(d.Store, transactions)
	if err != nil {
		return nil, err
	}
	sent = slices.DeleteFunc(sent, func(m cashier.Payment) bool {
		return slices.ContainsFunc(open, func(t *transaction) bool { return slices.Contains(t.Hashes, hashOf(m.Ref)) })
	})
	return append(received, sent...), p.confirmHeld(d.Store, sent)
}

// list reads one direction for the comparison. Its cursor is the last block read.
func (p *Provider) list(ctx context.Context, d *cashier.Desk, dir direction, kind cashier.Kind, final uint64) ([]cashier.Payment, error) {
	return cashier.ReadPages(d, string(kind), func(cursor string) (cashier.Page[cashier.Payment], error) {
		first := p.firstBlock
		if read, err := strconv.ParseUint(cursor, 10, 64); err == nil {
			first = read + 1
		}
		if first > final {
			return cashier.Page[cashier.Payment]{Cursor: cursor, Last: true}, nil
		}
		found, upTo, err := p.readRange(ctx, dir, first, final)
		page := cashier.Page[cashier.Payment]{Cursor: fmt.Sprint(upTo), Last: upTo == final}
		for _, t := range found {
			page.Rows = append(page.Rows, p.payment(kind, t))
		}
		return page, err
	})
}
