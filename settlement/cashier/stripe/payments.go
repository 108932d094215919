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
	return p.payments(ctx, query{desk: d, filter: createdSince(since.Add(-lookBack)), resumable: true})
}

func createdSince(t time.Time) url.Values { return url.Values{"created[gte]": {fmt.Sprint(t.Unix())}} }

// payments returns the paid sessions of this cluster that match a filter, then their refunds and disputes.
// An answer only ever adds to an earlier one: a reversal that is undone stays, and a deposit follows it.
func (p *Provider) payments(ctx context.Context, q query) ([]cashier.Payment, error) {
	deposits, err := p.deposits(ctx, q)
	if len(deposits) == 0 {
		return nil, err
	}
	reversals, err := p.reversals(ctx, q)
	if err != nil {
		return nil, err
	}
	paid := map[string]bool{}
	for _, d := range deposits {
		paid[d.Ref] = true
	}
	all := deposits
	var standing []cashier.Payment // these come last, since they may need the money that the others have returned
	for _, r := range reversals {
		if !paid[r.PaymentIntent] {
			continue
		}
		all = append(all, r.dispute()...)
		if moved := r.payments(); len(moved) == 1 {
			standing = append(standing, moved...)
		} else {
			all = append(all, moved...)
		}
	}
	all = append(all, standing...)
	return withWaitsOnReturns(all), nil
}

// withWaitsOnReturns gives what comes back of a reversal the waiting period of its payment.
func withWaitsOnReturns(all []cashier.Payment) []cashier.Payment {
	ends := map[string]time.Time{}
	for i := range all {
		p := &all[i]
		if p.Undoes != "" {
			p.WithdrawAfter = ends[p.Undoes]
		}
		ends[p.Ref] = p.WithdrawAfter
	}
	return all
}

// deposits returns the paid sessions of this cluster, oldest first.
func (p *Provider) deposits(ctx context.Context, q query) ([]cashier.Payment, error) {
	cluster, err := q.desk.Books.Cluster()
	if err != nil {
		return nil, err
	}
	sessions, err := list[session](ctx, p, "checkout/sessions", q, "data.payment_intent")
	if err != nil {
		return nil, err
	}
	var all []cashier.Payment
	for _, s := range slices.Backward(sessions) {
		if s.Metadata["joule_cluster"] == cluster && s.PaymentStatus == "paid" && s.PaymentIntent.ID != "" {
			deposit := s.deposit()
			deposit.WithdrawAfter = p.endOfWait(&s)
			all = append(all, deposit)
		}
	}
	return all, nil
}

// endOfWait returns when a session's money can be withdrawn; zero if there is no waiting period.
func (p *Provider) endOfWait(s *session) time.Time {
	switch {
	case p.withdrawAfter == 0:
		return time.Time{}
	case s.Created == 0:
		return time.Now().Add(p.withdrawAfter)
	}
	return time.Unix(s.Created, 0).Add(p.withdrawAfter)
}

// reversals returns the account's refunds, then its disputes, each oldest first.
func (p *Provider) reversals(ctx context.Context, q query) ([]reversal, error) {
	var all []reversal
	for _, path := range []string{"refunds", "disputes"} {
		found, err := list[reversal](ctx, p, path, q)
		if err != nil {
			return nil, err
		}
		slices.Reverse(found)
		all = append(all, found...)
	}
	return all, nil
}

// dispute says whether a dispute or an inquiry is open. A status that the cashier doesn't know counts as open.
func (r *reversal) dispute() []cashier.Payment {
	if r.Object == "refund" {
		return nil
	}
	kind := cashier.OpenDispute
	if slices.Contains([]string{"won", "lost", "warning_closed", "prevented"}, r.Status) {
		kind = cashier.EndedDispute
	}
	return []cashier.Payment{{Kind: kind, Ref: r.ID + ":open", Undoes: r.PaymentIntent}}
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
	out.Undoes = r.PaymentIntent
	if !returned {
		return []cashier.Payment{out}
	}
	back := out
	back.Kind, back.Ref, back.Undoes = cashier.Deposit, r.ID+":returned", r.ID
	if net < 0 && r.Status != "won" {
		back.Amount, back.Held = 0, "Stripe has returned only a part of the dispute"
	}
	return []cashier.Payment{out, back}
}
