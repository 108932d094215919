package overview

import (
	"context"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/order"
)

// CashierAlerts returns the withdrawals that wait to be paid, and what cashiers report.
func (o *Overview) CashierAlerts(ctx context.Context) (*joulev1.ListAlertsResponse, error) {
	q, err := o.queues(ctx)
	if err != nil {
		return nil, err
	}
	a := o.outageAlerts()
	err = o.src.Node.ReadHere(func(l *ledger.Ledger) {
		recoveryAlert(&a, l)
		q.withdrawalAlerts(&a, l, o.now())
		o.cashiers.addAlerts(&a, l, o.src.Now())
	})
	return a.response(), err
}

// moneyAlerts adds what operators must know of the books, the rate and the treasury, and what waits for them.
func (o *Overview) moneyAlerts(ctx context.Context, a *alerts) error {
	if usd, joule := o.src.Node.Sums(); usd != 0 || joule != 0 {
		a.add("books_unbalanced", critical, about("money"), "The balances on "+o.src.Server+" don't sum to zero.", "Pay nothing out. Copy its data_dir and run `joule audit DIR` on the copy.")
	}
	q, err := o.queues(ctx)
	if err != nil {
		return err
	}
	exposure, err := o.exposure(ctx)
	if err != nil {
		return err
	}
	return o.src.Node.ReadHere(func(l *ledger.Ledger) {
		recoveryAlert(a, l)
		rateAlerts(a, l, exposure, o.now())
		q.orderAlerts(a, l, o.now())
		q.appealAlerts(a, l)
		q.reportAlerts(a, l)
		q.withdrawalAlerts(a, l, o.now())
		o.cashiers.addAlerts(a, l, o.src.Now())
	})
}

// recoveryAlert says that payouts wait for an operator after a restore or the loss of a majority.
func recoveryAlert(a *alerts, l *ledger.Ledger) {
	if r, _ := l.LastRecovery(); l.PayoutsHeld() {
		a.add("recovery_unconfirmed", critical, about("money"),
			"Payouts are on hold: the ledger was recovered, and may lack what was recorded after "+time.UnixMilli(int64(r.Since)).UTC().Format(time.RFC3339)+".",
			"Check revoked tokens, paid withdrawals, deposits and invoices since then (docs/guides/operator/recovery.md). Then run `joule operator recovery confirm --why TEXT`.")
	}
}

// rateAlerts adds what keeps suppliers from being paid. exposure is the most that they earn an hour, in nUSD.
func rateAlerts(a *alerts, l *ledger.Ledger, exposure int64, now ledger.Time) {
	const mint = "Create more with `joule mint AMOUNT --ref REFERENCE`; pending earnings are then paid automatically."
	r, set := l.RateState()
	treasury := worth(l, int64(r.Treasury), ledger.JOULE)
	switch {
	case !set:
		a.add("no_rate", critical, about("money"), "There is no exchange rate yet, so no task can start.", "Set one with `joule rate set USD_PER_JOULE`, or add a `rate` block to server.hcl.")
	case r.Paused == ledger.PauseStale:
		a.add("rate_stale", critical, about("money"), "The exchange rate is "+durations.Rough(between(r.Newest.Set, now))+" old, so payments to suppliers are delayed.",
			"The leader's log shows which price feeds fail. `joule rate set USD_PER_JOULE` sets a rate by hand.")
	case r.Paused == ledger.PauseDoubtful:
		a.add("rate_doubtful", critical, about("money"), "The exchange rate has jumped, so payments to suppliers are delayed.",
			fmt.Sprintf("Compare `joule rate list` with the market. If the rate is right: `joule rate override %d --for 1h --why REASON --yes`.", r.Newest.ID))
	case float64(r.Accrued) > treasury:
		a.add("treasury_short", critical, about("money"), "The treasury has too little JOULE: suppliers wait for "+dollars(r.Accrued)+".", mint)
	case r.Treasury == 0:
		a.add("treasury_low", warning, about("money"), "The treasury has no JOULE to pay suppliers with.", mint)
	case treasury < float64(exposure)*day.Hours():
		lasts := time.Duration(treasury / float64(exposure) * float64(time.Hour))
		a.add("treasury_low", warning, about("money"), "The treasury's "+amount(r.Treasury, ledger.JOULE)+" may run out in "+durations.Rough(lasts)+".", mint)
	}
}

func (q *queues) orderAlerts(a *alerts, l *ledger.Ledger, now ledger.Time) {
	fold(a, q.orders, func(id ledger.OrderID) *joulev1.Alert {
		r, _ := l.Order(id)
		return alert("order_waits", warning, &joulev1.Target{Kind: "order", Number: uint64(id)},
			fmt.Sprintf("An admin command from %s waits for approval: %s.", phrase(r.By), phrase(order.Describe(r.Command))),
			fmt.Sprintf("Another operator decides with `joule approve %d`. It expires in %s.", id, durations.Rough(between(now, r.Lapses))))
	}, func(all *joulev1.Alert) {
		all.Text, all.Advice = number(len(q.orders))+" admin commands wait for approval.", "`joule approve` lists them."
	})
}

func (q *queues) appealAlerts(a *alerts, l *ledger.Ledger) {
	fold(a, q.appeals, func(id ledger.FineID) *joulev1.Alert {
		f, _ := l.Fine(id)
		s, _ := l.SupplierByID(f.Plan.Supplier)
		return alert("fine_appealed", warning, &joulev1.Target{Kind: "fine", Supplier: s.Name, Number: uint64(id)},
			fmt.Sprintf("%s appeals a fine of %s: “%s”.", s.Name, amount(f.Plan.Taken(), ledger.JOULE), strings.TrimSuffix(phrase(f.Appeal), ".")),
			fmt.Sprintf("Look at `joule fine show %d`. It becomes final on %s, unless you run `joule fine void %[1]d --why REASON --yes`.", id, moment(f.Ends)))
	}, func(all *joulev1.Alert) {
		all.Text, all.Advice = number(len(q.appeals))+" fines are appealed.", "`joule fine list --open` lists them."
	})
}

// cashierTime is how long a cashier may take for a payout before people hear of it.
const cashierTime = day

// withdrawalAlerts never advises to pay what somebody has claimed, since that would pay it twice.
func (q *queues) withdrawalAlerts(a *alerts, l *ledger.Ledger, now ledger.Time) {
	var waiting []ledger.Withdrawal
	for _, id := range q.withdrawals {
		if w, _ := l.Withdrawal(id); l.StartedBy(id) == "" || between(w.Requested, now) > cashierTime {
			waiting = append(waiting, w)
		}
	}
	fold(a, waiting, func(w ledger.Withdrawal) *joulev1.Alert {
		account, _ := l.Account(w.Account)
		advice := fmt.Sprintf("`joule withdraw claim %d` reserves it for you and shows the destination. Pay it, then run `joule withdraw confirm %[1]d --ref REFERENCE`.", w.ID)
		if l.PayoutsHeld() {
			advice = fmt.Sprintf("Don't pay it yet: it may have been paid before the recovery. If it was, run `joule withdraw confirm %d --ref REFERENCE`.", w.ID)
		} else if by := l.StartedBy(w.ID); by != "" {
			advice = "Don't pay it: " + phrase(by) + " pays it automatically. `joule cashier status` on its machine shows what it waits for."
		} else if by := l.ClaimedBy(w.ID); by != "" {
			advice = fmt.Sprintf("%s has claimed it, and runs `joule withdraw confirm %d --ref REFERENCE` once it is paid.", phrase(by), w.ID)
		}
		return alert("withdrawal_waits", warning, &joulev1.Target{Kind: "withdrawal", Number: uint64(w.ID)},
			fmt.Sprintf("%s asked for a payout of %s, %s ago.", path.Base(account.Name), amount(w.Amount, w.Currency), durations.Rough(between(w.Requested, now))), advice)
	}, func(all *joulev1.Alert) {
		all.Text = fmt.Sprintf("%s payouts wait, the oldest for %s.", number(len(waiting)), durations.Rough(between(waiting[0].Requested, now)))
		all.Advice = "`joule withdraw list --open` lists them. For each that nobody has claimed, run `joule withdraw claim NUMBER`, pay it, then run `joule withdraw confirm NUMBER --ref REFERENCE`."
		if l.PayoutsHeld() {
			all.Advice = "Don't pay them yet: some may have been paid before the recovery. `joule withdraw list --open` lists them."
		}
	})
}
