package stripe

import (
	"context"
	"fmt"
	"math"
	"net/url"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

// lookBack is how much older than the store a session may be, and still be paid or disputed. It matters once
// a store was lost.
const lookBack = 180 * 24 * time.Hour

// List implements cashier.Provider.
func (p *Provider) List(ctx context.Context, d *cashier.Desk, since time.Time) ([]cashier.Payment, error) {
	return p.payments(ctx, d, url.Values{"created[gte]": {fmt.Sprint(since.Add(-lookBack).Unix())}})
}

// payments returns the paid sessions of this cluster that match a filter, then their refunds and disputes.
// An answer only ever adds to an earlier one: a reversal that is undone stays, and a deposit follows it.
func (p *Provider) payments(ctx context.Context, d *cashier.Desk, filter url.Values) (all []cashier.Payment, _ error) {
	cluster, err := d.Books.Cluster()
	if err != nil {
		return nil, err
	}
	sessions, err := list[session](ctx, p, "checkout/sessions", filter, "data.payment_intent")
	paid := map[string]bool{}
	for _, s := range slices.Backward(sessions) {
		if s.Metadata["joule_cluster"] == cluster && s.PaymentStatus == "paid" && s.PaymentIntent.ID != "" {
			all, paid[s.PaymentIntent.ID] = append(all, s.deposit()), true
		}
	}
	if len(all) == 0 {
		return nil, err
	}
	var standing []cashier.Payment // these come last, since they may need the money that the others have returned
	for _, path := range []string{"refunds", "disputes"} {
		reversals, err := list[reversal](ctx, p, path, filter)
		if err != nil {
			return nil, err
		}
		for _, r := range slices.Backward(reversals) {
			switch moved := r.payments(); {
			case !paid[r.PaymentIntent]:
			case len(moved) == 1:
				standing = append(standing, moved...)
			default:
				all = append(all, moved...)
			}
		}
	}
	return append(all, standing...), nil
}

func payment(kind cashier.Kind, o object, cents int64, text string) cashier.Payment {
	p := cashier.Payment{Kind: kind, Ref: o.ID, Text: text}
	switch {
	case o.Currency != "usd":
		p.Held = fmt.Sprintf("currency: want usd, got %d in the smallest unit of %q", cents, o.Currency)
	case cents <= 0 || cents > math.MaxInt64/cashier.Cent:
		p.Held = fmt.Sprintf("amount: %d cents can't be booked", cents)
	default:
		p.Currency, p.Amount = money.USD, cents*cashier.Cent
	}
	return p
}

func (s *session) deposit() cashier.Payment {
	customer, asked, got := s.Metadata["joule_customer"], s.Metadata["joule_cents"], s.PaymentIntent.AmountReceived
	p := payment(cashier.Deposit, s.PaymentIntent.object, got, "paid for "+customer)
	if p.Held == "" && (got != s.AmountTotal || fmt.Sprint(got) != asked) {
		p.Held = fmt.Sprintf("amount: the session was opened for %s cents, its total is %d, and %d came", asked, s.AmountTotal, got)
	}
	if p.Held == "" {
		p.Account = "customer/" + customer
	}
	return p
}

// payments returns what a refund or dispute has moved. A refund counts from its start, so that the customer
// can't spend it meanwhile. A dispute counts once Stripe has taken the money, which for an inquiry it doesn't.
func (r *reversal) payments() []cashier.Payment {
	taken, returned := r.Object == "refund", r.Status == "failed" || r.Status == "canceled"
	var net int64
	for _, t := range r.BalanceTransactions {
		taken, returned, net = taken || t.Amount < 0, returned || t.Amount > 0, net+t.Amount
	}
	if !taken {
		return nil
	}
	out := payment(cashier.Reversal, r.object, r.Amount, r.Object+" of "+r.PaymentIntent)
	if out.Undoes = r.PaymentIntent; !returned {
		return []cashier.Payment{out}
	}
	back := out
	back.Kind, back.Ref, back.Undoes = cashier.Deposit, r.ID+":returned", r.ID
	if net < 0 && r.Status != "won" {
		back.Amount, back.Held = 0, "Stripe has returned only a part of the dispute"
	}
	return []cashier.Payment{out, back}
}
