package audit

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// dollarPayouts goes on with a supplier who takes its earnings in USD: one payout fails, one is paid, and one
// stays open. Its second lease has a standby cap and a deadline, and the supplier is suspended in the end.
func (w *world) dollarPayouts() *world {
	w.do(ledger.RevisionDollars.Command()).must(10)
	give := func(operator string, cmd ledger.Command) ledger.Result {
		return w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), operator, cmd)).commit(10)[0]
	}
	agree := func(cmd ledger.Command) {
		res := give("ann", cmd)
		if res.Code == ledger.CodeWaiting {
			res = give("bob", &ledger.Approve{Order: ledger.OrderID(res.ID), Hash: ledger.CommandHash(cmd)})
		}
		if res.Code != ledger.CodeOK {
			panic(fmt.Sprintf("%T: %v %s", cmd, res.Code, res.Msg))
		}
	}
	agree(&ledger.SetDollarPayouts{On: true})
	agree(&ledger.CreateSupplier{Name: "seller"})
	w.enroll("sell-1", "seller").must(10)
	agree(&ledger.SetOffer{Host: "sell-1", Prices: ledger.Prices{Base: usd, CPU: 4 * usd}, StandbyPercent: 20})
	agree(&ledger.Bond{Supplier: "seller", Amount: 50 * usd, From: ledger.BondDeposit, Ref: "seller"})
	w.do(openLease("sell-1", "checker", "sold")).must(10)
	w.use("sell-1", true, 900, 700, w.l.LeaseCount()).must(1000)
	for range 3 {
		agree(&ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "seller", Currency: ledger.USD, Amount: 100_000, To: "iban"})
	}
	agree(&ledger.FailWithdrawal{Withdrawal: w.l.WithdrawalCount() - 2, Why: "closed"})
	agree(&ledger.ConfirmWithdrawal{Withdrawal: w.l.WithdrawalCount() - 1, Ref: "dollars"})

	standby := openLease("sell-1", "checker", "standby")
	standby.Job, standby.Slots, standby.Cap, standby.StandbyCap = "capped pool", 1, 3*usd, usd
	w.do(standby, &ledger.SetLeaseDeadline{Lease: w.l.LeaseCount() + 1, Ms: minute}).must(10)
	agree(&ledger.ResumeSupplier{Supplier: "seller"})
	agree(&ledger.SuspendSupplier{Supplier: "seller", Why: "wrong results"})
	return w
}

func TestM19_TheAuditFindsDollarsThatWereNotEarned(t *testing.T) {
	w := fullScript()
	if r := mustRun(t, write(t, w.blocks)); !r.OK() {
		t.Fatalf("got findings %v", r.Findings)
	}
	for _, block := range w.blocks {
		for _, e := range block.Entries {
			if sale, ok := e.Fact.(*ledger.EarningsSold); ok {
				sale.Dollars *= 100
			}
		}
	}
	r := mustRun(t, write(t, w.blocks))
	if !slices.ContainsFunc(r.Findings, func(f Finding) bool { return strings.Contains(fmt.Sprint(f), "but has earned only") }) {
		t.Errorf("got findings %v, want one about the sales", r.Findings)
	}
}
