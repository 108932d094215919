package cashier

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A bank can take back more than is left of a payment, as when it disputes all of one that was partly
// refunded. The cashier then splits the reversal: it records what is left, and holds the excess for a person.

const (
	excessSuffix  = ":excess"
	returnedNote  = "the provider has returned it"
	ledgerRefuses = "the ledger refuses: "
)

// split lowers a reversal's amount, and holds the excess as an item of its own.
func (d *Desk) split(it *Item, amount int64) error {
	it.Excess += it.Amount - amount
	it.Amount, it.Key = amount, rand.Text()
	excess := &Item{Payment: it.Payment, ID: it.ID + excessSuffix, Provider: it.Provider, State: New}
	excess.Ref, excess.Amount = excess.ID, it.Excess
	excess.Held = fmt.Sprintf("only %s were left of %s: take this rest from another deposit, or dismiss it", it.Value(), it.Undoes)
	return d.Store.Do(func(tx *Tx) {
		if old := tx.Item(excess.ID); old != nil {
			excess.Seq, excess.Key, excess.Since = old.Seq, old.Key, old.Since
		}
		tx.Save(it, excess)
	})
}

// retryShortReversals ends the hold of a payment's reversals for which too little of it was left, as far as
// the amount that has come back covers them. A pending refund often fails because of a dispute.
func retryShortReversals(tx *Tx, payment *Item, returned int64) {
	var covered []*Item
	for id := range openItems.All(tx) {
		it := tx.Item(id)
		wasShort := strings.HasSuffix(it.ID, excessSuffix) || strings.HasPrefix(it.Held, ledgerRefuses)
		if it.Kind == Reversal && it.Undoes == payment.ID && it.Held != "" && wasShort && it.Amount <= returned {
			returned -= it.Amount
			it.Held = ""
			covered = append(covered, it)
		}
	}
	tx.Save(covered...)
}

// recorded is what the ledger has of one customer's payments, by reference.
type recorded struct {
	reversed map[string]int64
	left     map[string]int64 // of deposits
}

func (b *Books) recordedFor(ctx context.Context, account string) (recorded, error) {
	r := recorded{reversed: map[string]int64{}, left: map[string]int64{}}
	err := b.paymentsOf(ctx, account, func(p *joulev1.Payment) {
		switch {
		case p.Kind != "deposit":
		case p.Amount < 0:
			r.reversed[p.Ref] -= p.Amount
		default:
			r.left[p.Ref] += p.Amount - p.GetCorrected()
		}
	})
	return r, err
}

// splitToFit splits a reversal that the ledger has refused or knows already, if only a part of it fits.
// It reports whether it did.
func (d *Desk) splitToFit(ctx context.Context, it *Item, deposits []*joulev1.ReversedDeposit) (bool, error) {
	r, err := d.Books.recordedFor(ctx, it.Account)
	if err != nil {
		return false, err
	}
	fits := r.reversed[it.Ref]
	if fits == 0 {
		for _, deposit := range deposits {
			fits += r.left[deposit.Ref]
		}
	}
	if fits <= 0 || fits >= it.Amount {
		return false, nil
	}
	return true, d.split(it, fits)
}

// fitReturn makes the return of a reversal give back only what the ledger has taken. It closes the part of
// the reversal that was never recorded, and the return too if that is all of it.
func (d *Desk) fitReturn(ctx context.Context, back *Item) error {
	var reversal, unrecorded *Item
	err := d.Store.Do(func(tx *Tx) {
		reversal = tx.Item(back.Undoes)
		unrecorded = tx.Item(back.Undoes + excessSuffix)
	})
	if err != nil || reversal == nil || reversal.Kind != Reversal || back.Excess > 0 || back.Amount != reversal.Amount+reversal.Excess {
		return err
	}
	if unrecorded == nil && reversal.Held != "" {
		unrecorded = reversal
	}
	if unrecorded == nil || unrecorded.Account == "" {
		return nil
	}
	r, err := d.Books.recordedFor(ctx, unrecorded.Account)
	if err != nil {
		return err
	}
	untaken := unrecorded.Amount - r.reversed[unrecorded.Ref]
	switch {
	case untaken <= 0:
		unrecorded.Become(Booked, "recorded by hand")
	case untaken == back.Amount:
		unrecorded.Become(Closed, returnedNote)
		back.Become(Closed, "its reversal was never recorded")
	default:
		unrecorded.Become(Closed, returnedNote)
		back.Amount, back.Excess = back.Amount-untaken, untaken
	}
	return d.Store.Save(unrecorded, back)
}

// asSplit returns a provider's list with its reversals split as in the store, to set against the ledger's.
func asSplit(tx *Tx, listed []Payment) []Payment {
	var all []Payment
	for _, p := range listed {
		it := tx.Item(p.Ref)
		if it != nil && it.Excess > 0 && p.Amount == it.Amount+it.Excess {
			p.Amount = it.Amount
			if excess := tx.Item(p.Ref + excessSuffix); excess != nil && excess.Note != returnedNote {
				all = append(all, excess.Payment)
			}
		}
		all = append(all, p)
	}
	return all
}
