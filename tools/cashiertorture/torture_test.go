package cashiertorture

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

// The expected balances are worked out here, from what the test did, and read from the chain itself.
func TestKilledAtEveryStep(t *testing.T) {
	w := newWorld(t)
	s, c := newStripe(w), newChain(w, "multicall.hex", "batch = 7\nreplace_after = \"2s\"")
	w.as("ann", 0, "withdraw address set "+c.holder+" --supplier lab")
	var paidOut int64
	for i := range *payments {
		check(w.addCustomer(fmt.Sprint("c", i/5)))
		paidOut += unit + int64(i)
	}
	w.write("owner.token", w.as("ann", 0, "access create owner --role supplier --subject lab"))
	owner := must(client.Dial(w.serverURL, w.ca.CertFile, client.WithToken(must(access.ReadToken(w.path("owner.token"))))))
	w.tighten()
	w.arm(true)
	w.runCashier(s.config + c.config)
	seed := testseed.Get(t)
	random := rand.New(rand.NewPCG(seed, 0))
	stop := w.killAtRandom(rand.New(rand.NewPCG(seed, 1)))
	defer stop()

	var undone, reorganised int64
	want, late := map[string]int64{}, [][]byte{}
	for i := range *payments {
		customer := fmt.Sprint("c", i/5)
		kept := s.story(i, customer, func(event []byte) {
			if late = append(late, event); random.IntN(2) == 0 {
				s.deliver(event, event)
			}
		})
		if want["customer/"+customer] += kept * cent; i%5 == 0 {
			c.move("transfer", wallet, unit+int64(i))
		}
		switch i % 20 {
		case 0:
			before := c.sent()
			for n := i; n < min(i+20, *payments); n++ {
				must(owner.RequestWithdrawal(t.Context(), &joulev1.RequestWithdrawalRequest{Key: payee(n), Currency: coin, Amount: unit + int64(n), To: payee(n)}))
			}
			w.until("a payout is mined", func() bool { return c.sent() > before })
			undone, reorganised = undone+c.reorganise(), reorganised+1
		case 10:
			c.finalize()
		}
	}
	slices.Reverse(late)
	s.deliver(late...)
	w.until("all payouts are confirmed", func() bool {
		c.finalize()
		time.Sleep(500 * time.Millisecond)
		return w.openWithdrawals() == 0
	})
	cameIn := stock - c.balance(c.holder)
	w.awaitBalance("supplier/lab", coin, stock-paidOut+cameIn)
	for account, balance := range want {
		w.awaitBalance(account, usd, balance)
	}
	stop()
	steps, kills := w.arm(false)
	w.until("the comparison finds no difference", func() bool { return w.command(program, "cashier", "compare", "--config", "cashier.hcl").Run() == nil })
	w.until("nothing is open", func() bool { return len(w.status().Items) == 0 })

	for account, balance := range want {
		w.awaitBalance(account, usd, balance)
	}
	for i := range *payments {
		c.wantBalance(payee(i), unit+int64(i))
	}
	c.wantBalance(wallet, w.balance("supplier/lab", coin))
	w.has(strings.Join(steps, ","), "after signed Deposit", "after signed ReversePayment", "after signed SupplierDeposit", "after signed StartPayout",
		"after eth_sendRawTransaction", "after signed ConfirmWithdrawal", "after POST sessions")
	if undone == 0 || c.sent() >= int64(*payments) {
		t.Error("want transactions that were undone, and several payouts in each")
	}
	t.Logf("%d kills, at %d kinds of steps and at random; %d events; %d transactions; %d reorganisations undid %d\n%s",
		kills, len(steps), len(late), c.sent(), reorganised, undone, w.cashier(0, "compare"))
	w.audit()
}

// killAtRandom also hits the moments between calls, such as a write to the store.
func (w *world) killAtRandom(random *rand.Rand) (stop func()) {
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Duration(random.Int64N(int64(2 * time.Second)))):
				w.kill()
			}
		}
	})
	return func() { cancel(); running.Wait() }
}

// story makes a payment and lets one of several things happen to it. It returns the cents that the customer keeps.
func (s *stripeAccount) story(n int, customer string, emit func([]byte)) int64 {
	cents, paidBy := int64(500+n%9000), "completed"
	session := s.checkout(s.w.link(customer, cents))
	if n%3 == 0 { // a bank debit
		emit(s.change("checkout.session.completed", session, nil))
		paidBy = "async_payment_succeeded"
	}
	emit(s.pay(paidBy, session, cents, "usd"))
	switch n % 8 {
	case 1:
		emit(s.change("refund.updated", s.reverse("refunds", session, 100), object{"status": "succeeded"}))
		return cents - 100
	case 2:
		refund := s.reverse("refunds", session, 100)
		emit(s.change("refund.created", refund, nil))
		emit(s.change("refund.failed", refund, object{"status": "failed"}))
		emit(s.chargeBack(s.reverse("disputes", session, cents)))
		return 0
	case 3:
		dispute := s.reverse("disputes", session, cents)
		emit(s.chargeBack(dispute))
		emit(s.win(dispute))
	case 4:
		emit(s.change("charge.dispute.closed", s.reverse("disputes", session, cents), object{"status": "warning_closed"}))
	}
	return cents
}
