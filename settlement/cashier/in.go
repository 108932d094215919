package cashier

import (
	"context"
	"fmt"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Receive stores the deposits and reversals among payments, to be booked. It passes over those that it knows.
// It also notes which disputes are open.
func (d *Desk) Receive(tx *Tx, payments ...Payment) {
	for _, p := range payments {
		if p.isDispute() {
			d.noteDispute(tx, p)
		}
		if (p.Kind == Deposit || p.Kind == Reversal) && tx.Item(p.Ref) == nil {
			if p.Account+p.Undoes+p.Held == "" {
				p.Held = "the provider doesn't say whose it is"
			}
			tx.Save(&Item{Payment: p, ID: p.Ref, Provider: d.provider.Name(), State: New})
		}
	}
}

// BookedAccounts returns the account of each of the provider's references that the ledger has.
func (d *Desk) BookedAccounts(ctx context.Context) (map[string]string, error) {
	accounts := map[string]string{}
	return accounts, d.Books.payments(ctx, func(p *joulev1.Payment) {
		if d.provider.Owns(p.Ref) {
			accounts[p.Ref] = p.Account
		}
	})
}

func (d *Desk) bookReceived(ctx context.Context) error {
	open, err := d.Store.OpenItems(d.provider.Name())
	for _, it := range open {
		if it.Kind != Payout && it.Held == "" {
			if err := d.book(ctx, it); err != nil {
				return err
			}
		}
	}
	return err
}

// book carries a deposit or a reversal to the ledger, once what it undoes is there.
func (d *Desk) book(ctx context.Context, it *Item) error {
	if it.Kind == Deposit && it.Undoes != "" {
		if err := d.fitReturn(ctx, it); err != nil || !it.Open() {
			return err
		}
	}
	var deposits []*joulev1.ReversedDeposit
	if it.Undoes != "" {
		if err := d.Store.Do(func(tx *Tx) { deposits = undone(tx, it) }); err != nil || deposits == nil {
			return err
		}
	}
	note := ""
	done, err := d.submit(it, orderKey(it, len(deposits)), func() error {
		err := d.record(ctx, it, deposits)
		if reasonOf(err) == joulev1.ErrorReason_ERROR_REASON_EXISTS { // such as by hand; the comparison checks its values
			note, err = err.Error(), nil
		}
		return err
	})
	if !done {
		return err
	}
	it.Become(Booked, note)
	return d.Store.Do(func(tx *Tx) {
		tx.Save(it)
		if it.Kind != Deposit || it.Undoes == "" {
			return
		}
		if first := tx.Item(tx.Item(it.Undoes).Undoes); first != nil && !slices.Contains(first.Returns, it.ID) {
			first.Returns = append(first.Returns, it.ID)
			tx.Save(first)
			retryShortReversals(tx, first, it.Amount)
		}
	})
}

// record gives an item's order. Of a reversal that is too large, it records the part that fits.
func (d *Desk) record(ctx context.Context, it *Item, deposits []*joulev1.ReversedDeposit) error {
	if err := d.Books.startWaitingPeriod(ctx, it); err != nil {
		return err
	}
	refusal := d.Books.receive(ctx, orderKey(it, len(deposits)), it, deposits)
	reason := reasonOf(refusal)
	if it.Kind != Reversal || reason != joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT && reason != joulev1.ErrorReason_ERROR_REASON_EXISTS {
		return refusal
	}
	split, err := d.splitToFit(ctx, it, deposits)
	if err != nil {
		return err
	}
	if !split {
		return refusal
	}
	return d.Books.receive(ctx, orderKey(it, len(deposits)), it, deposits)
}

// undone returns the payment that an item undoes, then the returns of its reversals, and gives the item that
// payment's account. If the item can't be booked yet, it notes why and returns nil.
func undone(tx *Tx, it *Item) (list []*joulev1.ReversedDeposit) {
	switch of := tx.Item(it.Undoes); {
	case of == nil || of.State == Closed:
		it.Held = fmt.Sprintf("it undoes %s, which the cashier hasn't booked", it.Undoes)
	case of.Kind == it.Kind || it.Kind == Deposit && it.Amount > of.Amount+of.Excess:
		it.Held = fmt.Sprintf("it can't undo %s, a %s of %s", of.ID, of.Kind, of.Value())
	case of.Open():
		it.Note = "waits for " + of.ID
	default:
		it.Account = of.Account
		for _, id := range append([]string{of.ID}, of.Returns...) {
			list = append(list, &joulev1.ReversedDeposit{Ref: id, AmountNusd: tx.Item(id).Amount})
		}
		return list
	}
	tx.Save(it)
	return nil
}

func (b *Books) receive(ctx context.Context, key string, it *Item, deposits []*joulev1.ReversedDeposit) error {
	switch party, name, _ := strings.Cut(it.Account, "/"); {
	case it.Kind == Reversal:
		return give(ctx, b, b.API.ReversePayment, &joulev1.ReversePaymentRequest{Key: key, Customer: name, AmountNusd: it.Amount, Ref: it.Ref, Deposits: deposits, Why: asWhy(it.Text)})
	case party == "supplier":
		return give(ctx, b, b.API.SupplierDeposit, &joulev1.SupplierDepositRequest{Key: key, Supplier: name, AmountNj: it.Amount, Ref: it.Ref})
	default:
		return give(ctx, b, b.API.Deposit, &joulev1.DepositRequest{Key: key, Customer: name, Currency: joulev1.Currency(it.Currency), Amount: it.Amount, Ref: it.Ref})
	}
}
