package cashier

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/money"
)

// Action is what a person can do about an item.
type Action string

// The actions, and what a decision's Value is for each.
const (
	Assign  Action = "assign"  // the account
	Retry   Action = "retry"   // nothing
	Dismiss Action = "dismiss" // why
	Confirm Action = "confirm" // the payment's reference
	Fail    Action = "fail"    // why
)

// Decision is a person's word on an item. The orders that follow from it need their usual approvals.
type Decision struct {
	ID     string
	Action Action
	Value  string
}

// InputError refuses what a person has asked for. Nothing has changed.
type InputError struct{ Cause error }

func (e InputError) Error() string { return e.Cause.Error() }

// Decide carries a decision out, and returns the item as it is after the next round.
func (c *Cashier) Decide(ctx context.Context, dec Decision) (Line, error) {
	var it *Item
	read := func() error { return c.Store.Do(func(tx *Tx) { it = tx.Item(dec.ID) }) }
	if err := read(); err != nil {
		return Line{}, err
	}
	i := slices.IndexFunc(c.desks, func(d *Desk) bool { return it != nil && d.provider.Name() == it.Provider })
	if i < 0 {
		return Line{}, InputError{fmt.Errorf("ID: no configured provider has %.200q: `joule cashier status` lists the IDs", dec.ID)}
	}
	d := c.desks[i]
	err := d.alone(func() error {
		if err := read(); err != nil {
			return err
		}
		if err := d.decide(ctx, it, dec); err != nil {
			return InputError{fmt.Errorf("can't %s %s, which is %s: %w", dec.Action, it.ID, it.State, err)}
		}
		it.Key = rand.Text() // an order that was refused or has lapsed keeps the old one
		if err := c.Store.Save(it); err != nil {
			return err
		}
		c.Log.Info("a person has decided", "id", dec.ID, "action", dec.Action, "value", dec.Value)
		_ = d.round(ctx) // the decision stands, and the desk's own rounds report trouble
		return read()
	})
	if err != nil {
		return Line{}, err
	}
	return lineOf(it), nil
}

func (d *Desk) decide(ctx context.Context, it *Item, dec Decision) error {
	var inFlight bool
	payer, pays := d.provider.(Payer)
	switch err := d.Store.Do(func(tx *Tx) { inFlight = pays && payer.InFlight(tx, it) }); {
	case err != nil:
		return err
	case inFlight:
		return errors.New("its signed transfer or drafted bank file can still go through")
	case dec.Value == "" && dec.Action != Retry:
		return errors.New("a value is missing")
	case dec.Action == Confirm || dec.Action == Fail:
		return endPayout(it, dec)
	case dec.Action == Retry:
		return retry(it)
	case it.Held == "" && (it.State != Closed || dec.Action != Assign):
		return errors.New("it doesn't wait for a person")
	case dec.Action == Assign:
		return assign(it, dec.Value)
	case dec.Action == Dismiss:
		return d.dismiss(ctx, it, dec.Value)
	}
	return errors.New("there is no such action")
}

// CheckAccount says why a deposit in a currency can't go to an account.
func CheckAccount(account string, cur money.Currency) error {
	if party, name, _ := strings.Cut(account, "/"); name == "" || party != "customer" && (party != "supplier" || cur != money.Joule) {
		return fmt.Errorf("account: want customer/NAME, or supplier/NAME for JOULE, got %.80q", account)
	}
	return nil
}

func assign(it *Item, account string) error {
	if it.Kind != Deposit || it.Amount == 0 {
		return errors.New("it is no deposit in USD or JOULE")
	}
	it.Account, it.Undoes = account, ""
	it.Become(New, "")
	return CheckAccount(account, it.Currency)
}

func retry(it *Item) error {
	switch {
	case it.Kind == Difference || it.Amount == 0 || it.Undoes == "" && (it.Account == "" || it.Kind == Reversal):
		return errors.New("nothing says what to book")
	case it.Kind != Payout && (it.Held != "" || !it.Open()): // safe even if booked: the ledger books a reference once
		it.Become(New, "")
	case it.Held == "":
		return errors.New("it doesn't wait for a person")
	case it.State == Sent:
		it.Become(Claimed, "")
	default:
		it.Become(it.State, "")
	}
	return nil
}

func (d *Desk) dismiss(ctx context.Context, it *Item, why string) error {
	if it.Kind == Payout {
		if w, err := d.Books.withdrawal(ctx, it); err != nil {
			return err
		} else if w.GetAutomatic() {
			return errors.New("its withdrawal is still claimed: confirm or fail it")
		}
	}
	it.Become(Closed, why)
	return nil
}

func endPayout(it *Item, dec Decision) error {
	switch {
	case it.Kind != Payout || !it.Open():
		return errors.New("it is no open payout")
	case it.Held == "" && it.State != Claimed && it.State != Sent:
		return errors.New("its order is with the ledger")
	case it.State == Paid && dec.Action == Fail:
		return errors.New("the money has left")
	case dec.Action == Confirm:
		it.MarkPaid(dec.Value)
	default:
		it.MarkFailed(dec.Value)
	}
	return nil
}
