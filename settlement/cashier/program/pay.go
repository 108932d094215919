package program

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

// Takes implements cashier.Payer.
func (p *Provider) Takes(cur money.Currency, to string) bool { return cur == p.currency && p.Owns(to) }

// Check implements cashier.Payer. The program judges destinations.
func (*Provider) Check(*cashier.Item) error { return nil }

// InFlight implements cashier.Payer. A person can stop a payout at the provider.
func (*Provider) InFlight(*cashier.Tx, *cashier.Item) bool { return false }

// Pay implements cashier.Payer.
func (p *Provider) Pay(ctx context.Context, d *cashier.Desk, payouts []*cashier.Item) error {
	var failures []error // one payout's failure doesn't stop the others
	for _, it := range payouts {
		failures = append(failures, p.advance(ctx, d, it))
	}
	return errors.Join(failures...)
}

// advance asks what the provider knows of a payout, and pays only one that it has never heard of.
func (p *Provider) advance(ctx context.Context, d *cashier.Desk, it *cashier.Item) error {
	mayRun := it.State == cashier.Sent && time.Since(it.Since) < 2*p.timeout // a killed cashier leaves its call running
	if known, err := p.ask(ctx, d, it, "status"); err != nil || known || mayRun || it.Blocked != "" {
		return err
	}
	it.Become(cashier.Sent, "")
	if err := d.Store.Save(it); err != nil {
		return err
	}
	known, err := p.ask(ctx, d, it, "pay")
	if err == nil && !known {
		return errors.New(p.command + `: "unknown" is no answer to the action pay`)
	}
	return err
}

// ask runs an action on a payout, and stores the answer.
func (p *Provider) ask(ctx context.Context, d *cashier.Desk, it *cashier.Item, action string) (known bool, _ error) {
	var answer struct{ State, Ref, Why string }
	err := p.run(ctx, request{Action: action, ID: it.Label(), Account: it.Account, To: strings.TrimPrefix(it.To, p.name+":"), Amount: money.Number(it.Currency, it.Amount)}, &answer)
	switch {
	case err != nil || answer.State == "unknown":
		return false, err
	case answer.State == "paid" && answer.Ref != "":
		it.MarkPaid(p.name + ":" + answer.Ref)
	case answer.State == "failed" && answer.Why != "":
		it.MarkFailed(answer.Why)
	case answer.State == "pending":
		it.State, it.Note = cashier.Sent, "pending"
	default:
		return false, fmt.Errorf("%s, action %s: state: want paid with ref, failed with why, pending or unknown, got %.100q", p.command, action, answer.State)
	}
	return true, d.Store.Save(it)
}
