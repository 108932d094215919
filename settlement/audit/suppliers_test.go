package audit

import (
	"fmt"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// payouts goes on with a cancelled request to a remembered address, and a claimed automatic one.
func (w *world) payouts() *world {
	account, _ := w.l.AccountByName("supplier/home", ledger.JOULE)
	address := &ledger.SetPayoutAddress{Party: ledger.PartySupplier, Name: "home", Currency: ledger.JOULE, To: "wallet", AutoFrom: 1}
	next := w.l.WithdrawalCount() + 1
	return w.do(address, &ledger.RequestWithdrawal{Party: ledger.PartySupplier, Name: "home", Currency: ledger.JOULE, Amount: 1}, &ledger.CancelWithdrawal{Withdrawal: next},
		address, &ledger.RequestDuePayout{Account: account.ID}, &ledger.ClaimWithdrawal{Withdrawal: next + 1, Operator: "ann"}).must(10)
}

// gpuModels goes on with a lease that pays for its card's model.
func (w *world) gpuModels() *world {
	open := openLease("h2", "acme", "card")
	open.Resources.GPUs, open.Cards = 1, []string{"NVIDIA A10"}
	lease := w.do(&ledger.SetOffer{Host: "h2", Prices: ledger.Prices{GPU: usd}, GPUPrices: &[]ledger.GPUPrice{{Model: "A10", Price: usd / 7}}}, open).must(10).l.LeaseCount()
	w.tasks[lease] = &ledger.Record{Lease: lease, Epoch: 1, Active: ledger.Totals{GPUMs: 900}}
	return w.use("h2", true, 900, 700, lease).must(1000)
}

// receivers goes on with a removed receiver, and one that has taken one of two messages.
func (w *world) receivers() *world {
	add := &ledger.AddReceiver{Party: ledger.PartySupplier, Name: "home", Channel: ledger.ChannelMail, Address: "ann@example.com"}
	return w.do(add, &ledger.RemoveReceiver{Receiver: 1}, add,
		&ledger.QueueMessage{Receiver: 2, Causes: []ledger.Cause{1}, Code: "fine", Text: "first"}, &ledger.QueueMessage{Receiver: 2, Causes: []ledger.Cause{2}, Code: "fine", Text: "second"},
		&ledger.AckMessage{Receiver: 2, Number: 1}, &ledger.ForgetCauses{Receiver: 2, Causes: []ledger.Cause{1}}, &ledger.CountTestMessage{Receiver: 2}).must(10)
}

// heldEarnings goes on with a card payment that is spent in its waiting period, and then charged back.
func (w *world) heldEarnings() *world {
	const paid = 900_000_000 // too little to need an approval
	w.do(ledger.RevisionHolds.Command()).must(10)
	give := func(cmd ledger.Command) {
		w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), "ann", cmd)).must(10)
	}
	give(&ledger.CreateCustomer{Name: "carder", Namespace: "carder", PayIn: ledger.USD})
	give(&ledger.RestrictPayouts{Customer: "carder", Ref: "pi_held", Amount: paid, Until: w.l.Now() + 24*60*minute})
	give(&ledger.BookOnce{Command: &ledger.Deposit{Customer: "carder", Currency: ledger.USD, Amount: paid, Ref: "pi_held"}})
	w.do(openLease("new-1", "carder", "held")).must(10)
	w.use("new-1", true, 900, 700, w.l.LeaseCount()).must(1000)
	give(&ledger.ReversePayment{Customer: "carder", Amount: paid, Ref: "du_held", Operator: "ann", Why: "disputed",
		Deposits: []ledger.ReversedDeposit{{Ref: "pi_held", Amount: paid}}})
	return w
}

func TestM18_HeldEarningsPassTheAudit(t *testing.T) {
	w := fullScript()
	if holds := w.l.State().EarningsHolds; len(holds) != 1 || holds[0].Reason != ledger.HoldChargeback {
		t.Errorf("got %+v, want the hold of one chargeback", holds)
	}
	if r := mustRun(t, write(t, w.blocks)); !r.OK() {
		t.Errorf("got findings %v", r.Findings)
	}
}
