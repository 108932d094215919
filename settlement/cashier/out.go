package cashier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

const newestWithdrawal = "newest withdrawal" // that has an item

// payOut takes the provider's payouts as far as they can go. name is the cashier's in the ledger.
func (d *Desk) payOut(ctx context.Context, name string) error {
	payer, ok := d.provider.(Payer)
	if !ok {
		return nil
	}
	payouts, err := d.payouts(ctx, name)
	if err != nil {
		return err
	}
	in := func(states ...State) []*Item {
		return slices.DeleteFunc(slices.Clone(payouts), func(it *Item) bool {
			return it.Held != "" || it.Blocked != "" && it.State != Sent || !slices.Contains(states, it.State)
		})
	}
	// A withdrawal is claimed in the ledger before any money leaves. Otherwise its owner could cancel it while the payment
	// is on its way, and have the money twice.
	for _, it := range in(New) {
		if err := d.claim(ctx, payer, it); err != nil {
			return err
		}
	}
	payErr := payer.Pay(ctx, d, in(Claimed, Sent))
	// Only what is on disk goes to the ledger. An outcome that is only in memory would be forgotten at a crash, and the
	// store would then contradict the ledger.
	open, err := d.Store.OpenItems(d.provider.Name())
	for _, it := range open {
		if err == nil && it.Held == "" && (it.State == Paid || it.State == Failed) {
			err = d.finish(ctx, it)
		}
	}
	return errors.Join(payErr, err)
}

// deskFor returns the desk that pays a withdrawal; nil leaves it to people.
func (c *Cashier) deskFor(w *joulev1.Withdrawal) *Desk {
	for _, d := range c.desks {
		if p, ok := d.provider.(Payer); ok && p.Takes(money.Currency(w.Currency), w.To) {
			return d
		}
	}
	return nil
}

// payouts brings the desk's payouts up to date with the ledger, and returns those whose withdrawals are open.
func (d *Desk) payouts(ctx context.Context, name string) (payouts []*Item, _ error) {
	withdrawals, err := d.Books.openWithdrawals(ctx)
	if err != nil {
		return nil, err
	}
	claimsErr := d.restoreClaims(ctx, withdrawals)
	restoredErr := d.checkNotRestored(ctx)
	if err := errors.Join(claimsErr, restoredErr); err != nil {
		return nil, err
	}
	byID := map[uint32]*joulev1.Withdrawal{}
	var stopped map[string]string
	if err := d.Store.Do(func(tx *Tx) {
		stopped = stoppedAccounts(tx)
		for _, w := range withdrawals {
			byID[w.Id] = w
			if d.deskFor(w) == d {
				d.adopt(tx, w, name)
			}
		}
	}); err != nil {
		return nil, err
	}
	open, err := d.Store.OpenItems(d.provider.Name())
	for _, it := range open {
		switch w := byID[it.Withdrawal]; {
		case it.Kind != Payout:
		// A withdrawal is known by its number and its time. A restored ledger may have given the number to another
		// withdrawal, which this item's payment must not confirm.
		case w.GetRequestedUnixMs() != it.RequestedMs:
			err = d.ended(ctx, it)
		case w.GetClaimedBy() != name && (it.State == Claimed || it.State == Sent && w.GetClaimedBy() != ""):
			it.Held = "the ledger doesn't have this cashier's claim: its name has changed, or the ledger was restored"
			err = d.Store.Save(it)
		default:
			payouts = append(payouts, it)
			err = d.block(it, cmp.Or(w.GetBlocked(), stopped[it.Account]))
		}
		if err != nil {
			break
		}
	}
	return payouts, err
}

// block notes why a payout may not go on now; "" lets it.
func (d *Desk) block(it *Item, why string) error {
	if it.Blocked == why {
		return nil
	}
	it.Blocked = why
	d.Log.Info("payout blocked or released", "id", it.ID, "blocked", why)
	return d.Store.Save(it)
}

// restoreClaims goes through the open withdrawals whose money may have left. A restored ledger may have
// forgotten their confirmations and claims, and an owner can cancel a withdrawal that has no claim.
func (d *Desk) restoreClaims(ctx context.Context, open []*joulev1.Withdrawal) error {
	var unclaimed []*Item
	err := d.Store.Do(func(tx *Tx) {
		for _, w := range open {
			it := tx.Item(payoutID(w.Id))
			if it == nil || it.Provider != d.provider.Name() || it.RequestedMs != w.RequestedUnixMs {
				continue
			}
			if it.State == Booked && it.Failure == "" {
				it.MarkPaid(it.Ref)
				tx.Save(it)
			}
			switch otherHold, asked := strings.CutPrefix(it.Held, claimMissing); {
			case asked && w.GetClaimedBy() != "":
				it.Held = strings.TrimSpace(otherHold)
				tx.Save(it)
			case !asked && w.GetClaimedBy() == "" && w.GetBlocked() == "" && (it.State == Sent || it.State == Paid):
				unclaimed = append(unclaimed, it)
			}
		}
	})
	for _, it := range unclaimed {
		if err == nil {
			err = d.claimAgain(ctx, it)
		}
	}
	return err
}

const claimMissing = "its money may have left, but its owner can cancel it until the order that claims it is approved."

// claimAgain claims a payout without changing its state, or holds it until the ledger has the claim.
func (d *Desk) claimAgain(ctx context.Context, it *Item) error {
	req := startRequest(it, orderKey(it, 1)) // variant 0 confirms it
	err := give(ctx, d.Books, d.Books.API.StartPayout, req)
	if reasonOf(err) != joulev1.ErrorReason_ERROR_REASON_WAITING && !refusedForGood(err) {
		return err
	}
	it.Held = strings.TrimSpace(claimMissing + " " + it.Held)
	return d.Store.Save(it)
}

func startRequest(it *Item, key string) *joulev1.StartPayoutRequest {
	return &joulev1.StartPayoutRequest{Key: key, WithdrawalId: it.Withdrawal, Currency: joulev1.Currency(it.Currency), Amount: it.Amount, To: it.To}
}

// checkNotRestored stops all payouts once the ledger lacks a withdrawal that it had. Its owner has the balance
// back then, and could be paid twice.
func (d *Desk) checkNotRestored(ctx context.Context) error {
	var it *Item
	if err := d.Store.Do(func(tx *Tx) {
		id, _ := counters.Get(tx, newestWithdrawal)
		it = tx.Item(payoutID(uint32(id)))
	}); err != nil || it == nil {
		return err
	}
	w, err := d.Books.withdrawal(ctx, it)
	if err == nil && w == nil {
		return fmt.Errorf("the ledger has lost %s, as after a restore: book the payouts that `joule cashier compare` names, then start with an empty data_dir", it.ID)
	}
	return err
}

// adopt gives an open withdrawal its item, unless somebody else is paying it.
func (d *Desk) adopt(tx *Tx, w *joulev1.Withdrawal, name string) {
	if tx.Item(payoutID(w.Id)) != nil {
		return
	}
	it := &Item{Payment: Payment{Kind: Payout, Account: w.Account, Currency: money.Currency(w.Currency), Amount: w.Amount},
		ID: payoutID(w.Id), Provider: d.provider.Name(), State: New, Withdrawal: w.Id, RequestedMs: w.RequestedUnixMs, To: w.To}
	// A claim under this cashier's name shows that a store was lost. The money may have left, so the item is held instead of
	// paid again.
	if by := w.GetClaimedBy(); by == name {
		it.State, it.Held = Sent, "it is claimed under this cashier's name, but isn't in its store: find out whether it was paid"
	} else if by != "" {
		return
	}
	tx.Save(it)
	newest, _ := counters.Get(tx, newestWithdrawal)
	counters.Put(tx, newestWithdrawal, max(newest, uint64(w.Id)))
}

// ended closes a payout whose withdrawal isn't open any more, or holds it if the ledger may be wrong.
func (d *Desk) ended(ctx context.Context, it *Item) error {
	w, err := d.Books.withdrawal(ctx, it)
	switch state := cmp.Or(w.GetState(), "missing"); {
	case err != nil || state == "requested":
		return err
	case it.State == Paid && w.GetRef() == it.Ref, it.State == Failed && state == "failed":
		it.Become(Booked, w.GetRef()+w.GetWhy())
	case it.State == New || it.State == Claimed:
		it.Become(Closed, fmt.Sprintf("%s in the ledger: %s", state, w.GetRef()+w.GetWhy()))
	default:
		it.Held = fmt.Sprintf("it is %s here, but %s in the ledger (%s)", it.State, state, w.GetRef()+w.GetWhy())
	}
	return d.Store.Save(it)
}

func (d *Desk) claim(ctx context.Context, payer Payer, it *Item) error {
	if err := payer.Check(it); err != nil {
		it.Held = err.Error()
		return d.Store.Save(it)
	}
	req := startRequest(it, orderKey(it, 0))
	done, err := d.submit(it, req.Key, func() error {
		err := give(ctx, d.Books, d.Books.API.StartPayout, req)
		if reasonOf(err) == joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT { // a debt or dispute has just come, which is no reason to hold it
			return errors.New(err.Error())
		}
		return err
	})
	if !done {
		return err
	}
	it.Become(Claimed, "")
	return d.Store.Save(it)
}

// finish confirms or fails a payout's withdrawal.
func (d *Desk) finish(ctx context.Context, it *Item) error {
	b, key := d.Books, orderKey(it, 0)
	done, err := d.submit(it, key, func() error {
		if it.State == Paid {
			return give(ctx, b, b.API.ConfirmWithdrawal, &joulev1.ConfirmWithdrawalRequest{Key: key, WithdrawalId: it.Withdrawal, Ref: it.Ref})
		}
		return give(ctx, b, b.API.FailWithdrawal, &joulev1.FailWithdrawalRequest{Key: key, WithdrawalId: it.Withdrawal, Why: asWhy(it.Failure)})
	})
	if !done {
		return err
	}
	it.Become(Booked, cmp.Or(it.Failure, it.Ref))
	return d.Store.Save(it)
}
