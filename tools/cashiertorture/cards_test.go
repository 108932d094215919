package cashiertorture

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/loopback"
)

func TestDisputeOfSpentMoney(t *testing.T) {
	w := newWorld(t)
	s := newStripe(w)
	w.runCashier(s.config)
	w.write("owner.token", w.as("ann", 0, "access create owner --role customer --subject acme"))
	first := s.checkout(strings.TrimSpace(w.as("owner", 0, "pay acme 50")))
	s.deliver(s.pay("completed", first, 5000, "usd"))
	w.awaitBalance("customer/acme", usd, 50*unit)
	w.withdraw(usd, 45*unit, "cash")
	dispute := s.reverse("disputes", first, 5000)
	s.deliver(s.chargeBack(dispute))
	w.awaitBalance("owed/acme", usd, -45*unit)
	s.deliver(s.pay("completed", s.checkout(w.link("acme", 2000)), 2000, "usd"))
	w.awaitBalance("owed/acme", usd, -25*unit)
	s.deliver(s.win(dispute))
	w.awaitBalance("customer/acme", usd, 25*unit)
	t.Log("\n" + w.as("owner", 0, "statement acme", "pi_0", "correction/1 du_0", "du_0:returned"))

	w.loseStore()
	s.deliver(s.change("refund.created", s.reverse("refunds", first, 500), nil))
	w.awaitBalance("customer/acme", usd, 20*unit)
	w.cashier(0, "compare", "65.00 USD  65.00 USD")
	w.audit()
}

// The dispute arrives while a refund has taken a part of the payment, or all of it. Then the refund fails.
func TestRefundFailsAfterADispute(t *testing.T) {
	w := newWorld(t)
	s := newStripe(w)
	w.runCashier(s.config)
	for _, refunded := range []int64{100, 1000} {
		session := s.checkout(w.link("acme", 1000))
		s.deliver(s.pay("completed", session, 1000, "usd"))
		w.awaitBalance("customer/acme", usd, 10*unit)
		refund := s.reverse("refunds", session, refunded)
		s.deliver(s.change("refund.created", refund, nil))
		w.awaitBalance("customer/acme", usd, (1000-refunded)*cent)
		s.deliver(s.chargeBack(s.reverse("disputes", session, 1000)))
		w.noted("left of")

		s.deliver(s.change("refund.failed", refund, object{"status": "failed"}))
		w.until("nothing is open", func() bool { return len(w.status().Items) == 0 })
		if got := w.balance("customer/acme", usd); got != 0 {
			t.Fatalf("after a failed refund of %d cents, acme keeps %d nUSD of a disputed payment", refunded, got)
		}
	}
	w.cashier(0, "compare")
}

func TestBadCardPaymentsAndDifferences(t *testing.T) {
	w := newWorld(t)
	s, metrics := newStripe(w), must(loopback.Reserve())
	w.runCashier(s.config + `metrics = "` + metrics + `"`)
	w.until("the first daily comparison is made", func() bool { return !w.status().Providers[0].Compared.At.IsZero() })
	for link, says := range map[string]string{w.link("acme", 499): "whole cents from 5.00", w.link("acme", 500) + "1": "whole cents", w.link("nobody", 500): "No customer",
		w.link("%3Cb%3E", 500): "names no customer", w.link("acme", 500) + "%22%3E": "&#34;&gt;"} {
		_, text := w.fetch(http.MethodGet, link, nil, nil)
		w.has(text, says)
	}
	session := func() object { return s.checkout(w.link("acme", 1000)) }
	unheard, euros, short := s.pay("completed", session(), 1000, "usd"), s.pay("completed", session(), 1000, "eur"), s.pay("completed", session(), 900, "usd")
	bounced, foreign := s.change("checkout.session.async_payment_failed", session(), nil), session()
	s.change("", foreign, object{"metadata": map[string]string{"joule_cluster": "another", "joule_customer": "acme", "joule_cents": "1000"}})
	for range 3 {
		w.has(s.post(unheard, "whsec_wrong", time.Now(), http.StatusBadRequest), "no signature matches")
		w.has(s.post(unheard, webhookSecret, time.Now().Add(-time.Hour), http.StatusBadRequest), "older than")
		s.deliver(bounced, s.pay("completed", foreign, 1000, "usd"), euros, short)
		w.noted("currency: want usd")
		w.noted("and 900 came")
	}
	w.cashier(2, "assign pi_1 customer/acme", "no deposit in USD")
	w.cashier(2, "retry pi_2 --yes", "nothing says what to book")
	for _, cause := range []string{"no signature matches", "currency: want usd", "and 900 came"} {
		w.loggedOnce(cause)
	}
	w.awaitBalance("external", usd, 0)
	_, text := w.fetch(http.MethodGet, "http://"+metrics+"/metrics", nil, nil)
	w.has(text, `joule_cashier_held{provider="stripe"} 2`)

	w.as("ann", 0, "deposit acme 7 --ref pi_invented")
	t.Log("\n" + w.cashier(1, "compare", "stripe has 10.00 USD for customer/acme, the ledger nothing", "stripe has nothing, the ledger 7.00 USD", "900 came", "want usd"))
	w.cashier(0, "assign pi_2 customer/acme", "booked")
	w.awaitBalance("customer/acme", usd, (10+9+7)*unit)
	w.cashier(0, "dismiss pi_1 --why refunded")
	w.cashier(0, "dismiss difference/pi_invented --why goodwill")
	w.cashier(0, "compare", "refunded", "goodwill")
}
