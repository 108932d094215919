package cashiertorture

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/loopback"
)

const webhookSecret = "whsec_of_this_test"

type object = map[string]any

// stripeAccount gives stripe-mock the memory that it lacks. Every request must pass stripe-mock's check
// against Stripe's specification, and every answer is stripe-mock's object with this account's values in it.
type stripeAccount struct {
	w            *world
	mock, config string

	mu    sync.Mutex
	lists map[string][]object // oldest first
}

func newStripe(w *world) *stripeAccount {
	s := &stripeAccount{w: w, mock: must(loopback.Reserve()), lists: map[string][]object{}}
	w.start(w.tool("stripe-mock"), "-http-addr", s.mock, "-https-addr", "127.0.0.1:0", "-strict-version-check")
	w.awaitListener(s.mock)
	front := httptest.NewServer(w.steps(s, func(r *http.Request, _ []byte) string { return r.Method + " " + path.Base(r.URL.Path) }))
	w.Cleanup(front.Close)
	s.config = fmt.Sprintf("stripe {\napi = %q\nkey_file = %q\nwebhook_secret_file = %q\n}\n", front.URL, w.write("stripe.key", "sk_test_123\r\n"), w.write("webhook.key", webhookSecret))
	return s
}

func (w *world) awaitListener(addr string) {
	w.until(addr+" listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
}

func (s *stripeAccount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, answer := must(io.ReadAll(r.Body)), object{}
	resp, text := s.w.fetch(r.Method, "http://"+s.mock+r.URL.RequestURI(), r.Header, body)
	if resp.StatusCode != http.StatusOK || json.Unmarshal([]byte(text), &answer) != nil {
		s.w.Errorf("stripe-mock refuses %s: %s", r.URL, text)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Method == http.MethodPost {
		answer = s.overlay(answer, s.create(must(url.ParseQuery(string(body)))))
	} else {
		answer["data"], answer["has_more"] = s.page(path.Base(r.URL.Path), r.URL.Query(), answer["data"].([]any)[0].(object))
	}
	check(json.NewEncoder(w).Encode(answer))
}

// overlay puts values into an object of stripe-mock's, which must have their fields.
func (s *stripeAccount) overlay(sample, values object) object {
	out := maps.Clone(sample)
	for field, value := range values {
		if _, ok := sample[field]; !ok {
			s.w.Errorf("Stripe's %s has no field %s", sample["object"], field)
		}
		if inner, ok := value.(object); ok {
			value = s.overlay(sample[field].(object), inner)
		}
		out[field] = value
	}
	return out
}

func (s *stripeAccount) create(form url.Values) object {
	n, metadata := len(s.lists["sessions"]), map[string]string{}
	for field := range form {
		if name, ok := strings.CutPrefix(field, "metadata["); ok {
			metadata[strings.TrimSuffix(name, "]")] = form.Get(field)
		}
	}
	s.lists["sessions"] = append(s.lists["sessions"], object{"id": fmt.Sprint("cs_", n), "metadata": metadata, "payment_status": "unpaid",
		"amount_total":   json.Number(form.Get("line_items[0][price_data][unit_amount]")),
		"payment_intent": object{"id": fmt.Sprint("pi_", n), "amount_received": 0, "currency": form.Get("line_items[0][price_data][currency]")}})
	return object{"url": fmt.Sprint("https://checkout.invalid/", n)}
}

func paymentOf(o object) any {
	if intent, ok := o["payment_intent"].(object); ok {
		return intent["id"]
	}
	return o["payment_intent"]
}

func (s *stripeAccount) page(list string, query url.Values, sample object) (page []object, more bool) {
	const size = 25
	skip := query.Has("starting_after")
	for _, o := range slices.Backward(s.lists[list]) {
		switch {
		case skip:
			skip = o["id"] != query.Get("starting_after")
		case query.Has("payment_intent") && paymentOf(o) != query.Get("payment_intent"):
		case len(page) == size:
			return page, true
		default:
			page = append(page, s.overlay(sample, o))
		}
	}
	return page, false
}

// checkout follows a link to the cashier's page, and returns the session that it leads to.
func (s *stripeAccount) checkout(link string) object {
	var resp *http.Response
	s.w.until("the page leads to Checkout", func() bool {
		resp, _ = s.w.fetch(http.MethodGet, link, nil, nil)
		return resp.StatusCode == http.StatusSeeOther
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lists["sessions"][must(strconv.Atoi(path.Base(resp.Header.Get("Location"))))]
}

func (w *world) link(customer string, cents int64) string {
	return fmt.Sprintf("https://%s/pay?customer=%s&amount=%d.%02d", w.pageAddr, customer, cents/100, cents%100)
}

// change sets values of an object, and returns the event about it.
func (s *stripeAccount) change(event string, o, values object) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Copy(o, values)
	sent := maps.Clone(o)
	sent["payment_intent"] = paymentOf(o) // events expand nothing
	return must(json.MarshalIndent(object{"id": "evt_" + rand.Text(), "object": "event", "type": event, "data": object{"object": sent}}, "", "  "))
}

func (s *stripeAccount) pay(event string, session object, cents int64, currency string) []byte {
	return s.change("checkout.session."+event, session, object{"payment_status": "paid",
		"payment_intent": object{"id": paymentOf(session), "amount_received": cents, "currency": currency}})
}

// reverse adds a pending refund, or an inquiry that may become a dispute.
func (s *stripeAccount) reverse(list string, session object, cents int64) object {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := object{"id": fmt.Sprint("re_", len(s.lists[list])), "payment_intent": paymentOf(session), "amount": cents, "currency": "usd", "status": "pending"}
	if list == "disputes" {
		o["id"], o["status"], o["balance_transactions"] = fmt.Sprint("du_", len(s.lists[list])), "warning_needs_response", []object{}
	}
	s.lists[list] = append(s.lists[list], o)
	return o
}

func (s *stripeAccount) chargeBack(dispute object) []byte {
	return s.change("charge.dispute.funds_withdrawn", dispute, object{"status": "needs_response", "balance_transactions": []object{{"amount": -dispute["amount"].(int64)}}})
}

func (s *stripeAccount) win(dispute object) []byte {
	cents := dispute["amount"].(int64)
	return s.change("charge.dispute.funds_reinstated", dispute, object{"status": "won", "balance_transactions": []object{{"amount": -cents}, {"amount": cents}}})
}

func (s *stripeAccount) post(event []byte, secret string, at time.Time, want int) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(fmt.Appendf(nil, "%d.%s", at.Unix(), event))
	resp, text := s.w.fetch(http.MethodPost, "https://"+s.w.pageAddr+"/stripe", http.Header{"Stripe-Signature": {fmt.Sprintf("t=%d,v1=00,v1=%x,v0=00", at.Unix(), mac.Sum(nil))}}, event)
	if resp.StatusCode != want {
		s.w.Errorf("webhook: %s, want %d: %s", resp.Status, want, text)
	}
	return text
}

func (s *stripeAccount) deliver(events ...[]byte) {
	for _, event := range events {
		s.post(event, webhookSecret, time.Now(), http.StatusOK)
	}
}
