package program

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

const (
	refBytesMax = 100

	cursors cashier.Table[string] = "program: cursors" // by provider
)

// listed is a payment in the answer to the action list.
type listed struct {
	Kind                                         cashier.Kind
	Ref, Account, Amount, Currency, Undoes, Text string
}

// Collect implements cashier.Provider.
func (p *Provider) Collect(ctx context.Context, d *cashier.Desk) error {
	var cursor string
	if err := d.Store.Do(func(tx *cashier.Tx) { cursor, _ = cursors.Get(tx, p.name) }); err != nil {
		return err
	}
	for {
		page, err := p.listPage(ctx, cursor)
		if err != nil {
			return err
		}
		cursor = page.Cursor
		err = d.Store.Do(func(tx *cashier.Tx) {
			d.Receive(tx, page.Rows...)
			cursors.Put(tx, p.name, cursor)
		})
		if err != nil || page.Last {
			return err
		}
	}
}

// List implements cashier.Provider.
func (p *Provider) List(ctx context.Context, d *cashier.Desk, _ time.Time) ([]cashier.Payment, error) {
	return cashier.ReadPages(d, "payments", func(cursor string) (cashier.Page[cashier.Payment], error) { return p.listPage(ctx, cursor) })
}

// listPage reads the page after a cursor. The last one is empty or has no new cursor.
func (p *Provider) listPage(ctx context.Context, cursor string) (cashier.Page[cashier.Payment], error) {
	page := cashier.Page[cashier.Payment]{Cursor: cursor}
	var answer struct {
		Payments []listed
		Cursor   string
	}
	if err := p.run(ctx, request{Action: "list", Cursor: cursor}, &answer); err != nil {
		return page, err
	}
	for _, l := range answer.Payments {
		if l.Ref == "" || len(l.Ref) > refBytesMax || l.Kind != cashier.Deposit && l.Kind != cashier.Reversal && l.Kind != cashier.Payout {
			return page, fmt.Errorf("%s, action list: want a ref of 1 to %d bytes and the kind deposit, reversal or payout, got %.120q and %.40q", p.command, refBytesMax, l.Ref, l.Kind)
		}
		page.Rows = append(page.Rows, p.payment(l))
	}
	page.Last = len(answer.Payments) == 0 || answer.Cursor == "" || answer.Cursor == cursor
	if !page.Last {
		page.Cursor = answer.Cursor
	}
	return page, nil
}

func (p *Provider) payment(l listed) cashier.Payment {
	out := cashier.Payment{Kind: l.Kind, Ref: p.name + ":" + l.Ref, Currency: p.currency, Text: l.Text}
	amount, err := money.ParsePositive(p.currency, "amount", l.Amount)
	switch cur, _ := money.ParseCurrency("currency", l.Currency); {
	case err != nil:
	case cur != p.currency:
		err = fmt.Errorf("currency: want %s, got %.40q", p.currency, l.Currency)
	case l.Kind == cashier.Payout:
		out.Amount = amount
	case l.Undoes != "" && cur == money.USD:
		out.Amount, out.Undoes = amount, p.name+":"+l.Undoes
	case l.Kind == cashier.Reversal:
		err = errors.New("undoes: a reversal must name a deposit in USD")
	default:
		if out.Amount, err = amount, cashier.CheckAccount(l.Account, cur); err == nil {
			out.Account = l.Account
		}
	}
	if err != nil {
		out.Held = err.Error()
	}
	return out
}
