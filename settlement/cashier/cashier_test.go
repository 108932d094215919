package cashier_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/internal/cashiertest"
	"github.com/joulecloud/joule/settlement/money"
)

const usd = joulev1.Currency_CURRENCY_USD

// rail is a provider whose payments a test makes. Its list has a page for each.
type rail struct {
	mu       sync.Mutex
	payments []cashier.Payment
	failAt   int   // the page of the list that fails; 0: none
	pages    []int // that were read
	pays     atomic.Bool
}

func (r *rail) add(kind cashier.Kind, ref string, dollars int64, undoes string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := cashier.Payment{Kind: kind, Ref: ref, Currency: money.USD, Amount: dollars * cashiertest.Unit, Undoes: undoes}
	if undoes == "" {
		p.Account = "customer/acme"
	}
	r.payments = append(r.payments, p)
}

func (*rail) Name() string                             { return "rail" }
func (*rail) Owns(ref string) bool                     { return len(ref) < 20 && !strings.HasPrefix(ref, "correction") }
func (*rail) Takes(_ money.Currency, to string) bool   { return to == "rail" }
func (*rail) Check(*cashier.Item) error                { return nil }
func (*rail) InFlight(*cashier.Tx, *cashier.Item) bool { return false }

func (r *rail) Collect(_ context.Context, d *cashier.Desk) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return d.Store.Do(func(tx *cashier.Tx) { d.Receive(tx, r.payments...) })
}

func (r *rail) List(_ context.Context, d *cashier.Desk, _ time.Time) ([]cashier.Payment, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cashier.ReadPages(d, "all", func(cursor string) (cashier.Page[cashier.Payment], error) {
		n, _ := strconv.Atoi(cursor)
		if n > 0 && n == r.failAt {
			return cashier.Page[cashier.Payment]{}, errors.New("out of order")
		}
		r.pages = append(r.pages, n)
		end := min(n+1, len(r.payments))
		return cashier.Page[cashier.Payment]{Rows: r.payments[n:end], Cursor: fmt.Sprint(end), Last: end == len(r.payments)}, nil
	})
}

func (r *rail) Pay(_ context.Context, d *cashier.Desk, payouts []*cashier.Item) error {
	for _, it := range payouts {
		if r.pays.Load() && it.State == cashier.Claimed {
			it.Become(cashier.Sent, "on its way")
		}
	}
	return d.Store.Save(payouts...)
}

func start(t *testing.T) (*cashiertest.Office, *rail) {
	o, r := cashiertest.New(t), new(rail)
	o.Start(t.TempDir(), r)
	r.add(cashier.Deposit, "card", 100, "")
	o.AwaitDollars("customer/acme", 100)
	return o, r
}

func wantRefusal(o *cashiertest.Office, err error, says string) {
	o.Helper()
	if !strings.Contains(fmt.Sprint(err), says) {
		o.Errorf("got %v, want %q", err, says)
	}
}

func TestM15_ADisputeTakesWhatIsLeft(t *testing.T) {
	o, r := start(t)
	o.Deposit(usd, 5)
	r.add(cashier.Reversal, "refund", 30, "card")
	r.add(cashier.Reversal, "dispute", 100, "card")
	o.AwaitDollars("customer/acme", 5)
	o.AwaitStatus("dispute:excess new 30.00 USD held=true")
	o.Rounds(1)
	wantRefusal(o, o.Withdraw(usd, 5, "rail"), `"dispute:excess" is settled`)

	// A cashier that has lost its store still gives back only what was taken.
	o.Start(t.TempDir(), r)
	o.AwaitStatus("dispute:excess")
	r.add(cashier.Deposit, "won", 100, "dispute")
	o.AwaitDollars("customer/acme", 75)
	o.AwaitStatus("")
	o.WantReconciled()
	o.Rounds(1)
	wantRefusal(o, o.Withdraw(usd, 75, "cash"), "<nil>")
}

func TestADisputeOfAPaymentThatWasCorrectedByHand(t *testing.T) {
	o, r := start(t)
	card := cashiertest.Must(o.Operator.ListPayments(t.Context(), &joulev1.ListPaymentsRequest{})).Payments[0]
	cashiertest.Must(o.Operator.CorrectDeposit(t.Context(), &joulev1.CorrectDepositRequest{Key: "k", Customer: "acme", Entry: card.Entry, Amount: 40 * cashiertest.Unit, Why: "refunded"}))
	r.add(cashier.Reversal, "first", 100, "card")
	o.AwaitDollars("customer/acme", 0)
	o.AwaitStatus("first:excess new 40.00 USD")
	o.Decide(cashier.Dismiss, "first:excess", "our loss")

	// Nothing is left for a second one, so nothing comes back of it.
	r.add(cashier.Reversal, "second", 100, "card")
	o.AwaitStatus("second new 100.00 USD held=true")
	r.add(cashier.Deposit, "won", 100, "second")
	o.AwaitStatus("")
	o.AwaitDollars("customer/acme", 0)
}

func TestM15_PayoutsStopForADisputeAndForADebt(t *testing.T) {
	o, r := start(t)
	wantRefusal(o, o.Withdraw(usd, 100, "rail"), "<nil>")
	o.AwaitStatus("withdrawal/1 claimed")
	r.add(cashier.OpenDispute, "inquiry", 0, "card")
	o.AwaitStatus("inquiry")
	r.pays.Store(true)
	r.add(cashier.Reversal, "chargeback", 100, "card")
	o.AwaitDollars("owed/acme", -100)
	r.add(cashier.EndedDispute, "inquiry", 0, "card")
	o.Rounds(3)
	o.AwaitStatus(`withdrawal/1 claimed 100.00 USD held=false: customer "acme" owes`)

	o.Deposit(usd, 100)
	o.AwaitStatus("withdrawal/1 sent 100.00 USD held=false")
	r.add(cashier.OpenDispute, "another", 0, "card")
	o.AwaitStatus("held=true: stop it at the provider")
}

func TestAComparisonResumesAfterARestart(t *testing.T) {
	o, r, dir := cashiertest.New(t), new(rail), t.TempDir()
	o.Start(dir, r)
	for i := range 4 {
		r.add(cashier.Deposit, fmt.Sprint(i), 1, "")
	}
	o.AwaitDollars("customer/acme", 4)
	r.failAt, r.pages = 2, nil
	_, err := o.Cashier.Compare(t.Context())
	wantRefusal(o, err, "out of order")
	o.Start(dir, r)
	r.failAt = 0
	o.WantReconciled()
	o.WantReconciled()
	if want := []int{0, 1, 2, 3, 0, 1, 2, 3}; !slices.Equal(r.pages, want) {
		t.Errorf("read the pages %d, want %d", r.pages, want)
	}
}

func TestBackOff(t *testing.T) {
	for retryAfter, want := range map[string]string{"": "6 calls in 7.75s", "3": "3 calls in 9s", "120": "1 calls in 0s", "Sat, 01 Jan 2000 00:00:04 GMT": "2 calls in 4s"} {
		synctest.Test(t, func(t *testing.T) {
			began, calls := time.Now(), 0
			err := cashier.BackOff(t.Context(), func() error {
				calls++
				return cashier.NewRateLimit(errors.New("429"), http.Header{"Retry-After": {retryAfter}})
			})
			if got := fmt.Sprint(calls, " calls in ", time.Since(began)); got != want || err == nil {
				t.Errorf("Retry-After %q: got %s, %v, want %s", retryAfter, got, err, want)
			}
		})
	}
}

func TestOneOwnerDoesNotFillTheReportOfHeldPayouts(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	c, provider := &cashier.Cashier{Store: cashiertest.Must(cashier.OpenStore(t.TempDir(), log)), Log: log}, &rail{}
	t.Cleanup(func() { _ = c.Store.Close() })
	c.Add(provider, time.Hour)
	const last = 1999
	err := c.Store.Do(func(tx *cashier.Tx) {
		for id := uint32(1000); id <= last; id++ {
			it := &cashier.Item{Payment: cashier.Payment{Kind: cashier.Payout, Account: "customer/acme", Held: "a secret"},
				ID: fmt.Sprint("withdrawal/", id), Provider: provider.Name(), State: cashier.Sent, Withdrawal: id, RequestedMs: 1}
			if id == last {
				it.Account = "supplier/lab"
			}
			tx.Save(it)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	report := &joulev1.CashierProvider{HeldPayouts: cashiertest.Must(c.HeldPayouts())[provider.Name()]}
	hasLast := slices.ContainsFunc(report.HeldPayouts, func(p *joulev1.HeldPayout) bool { return p.WithdrawalId == last })
	if size := proto.Size(report); size > 32<<10 || !hasLast || strings.Contains(report.String(), "secret") {
		t.Errorf("the report has %d bytes, and the other owner's payout: %t; it begins with %.200s", size, hasLast, report)
	}
}
