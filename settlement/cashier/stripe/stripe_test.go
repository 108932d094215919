package stripe

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cashier/internal/cashiertest"
)

const (
	secret = "whsec_1"
	usd    = joulev1.Currency_CURRENCY_USD
)

type fields = map[string]any

// account plays Stripe's lists, with one row on each page.
type account struct {
	*cashiertest.Office
	provider *Provider

	mu       sync.Mutex
	lists    map[string][]fields
	refusals int // calls still to be answered with 429
}

func newAccount(t *testing.T, withdrawAfter time.Duration) *account {
	a := &account{Office: cashiertest.New(t), lists: map[string][]fields{}}
	api := httptest.NewServer(a)
	t.Cleanup(api.Close)
	a.provider = &Provider{api: api.URL, webhookSecret: secret, withdrawAfter: withdrawAfter}
	a.provider.watch.polled = time.Now()
	a.Start(t.TempDir(), a.provider)
	return a
}

func (a *account) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.refusals > 0 {
		a.refusals--
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	rows := a.lists[strings.TrimPrefix(r.URL.Path, "/v1/")]
	for i, row := range rows {
		if row["id"] == r.FormValue("starting_after") {
			rows = rows[i+1:]
			break
		}
	}
	_ = json.NewEncoder(w).Encode(fields{"data": rows[:min(len(rows), 1)], "has_more": len(rows) > 1})
}

func (a *account) set(list string, rows ...fields) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lists[list] = rows
}

func (a *account) session(payment string, created time.Time) fields {
	return fields{"id": "cs_" + payment, "created": created.Unix(), "payment_status": "paid", "amount_total": 10000,
		"payment_intent": fields{"id": payment, "currency": "usd", "amount_received": 10000},
		"metadata":       fields{"joule_cluster": cashiertest.Must(a.Cashier.Books.Cluster()), "joule_customer": "acme", "joule_cents": "10000"}}
}

func signature(body, secret string, at time.Time) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(fmt.Appendf(nil, "%d.%s", at.Unix(), body))
	return fmt.Sprintf("t=%d,v1=%x", at.Unix(), mac.Sum(nil))
}

func (a *account) event(secret string) {
	const body = `{"data":{"object":{"payment_intent":"pi_1"}}}`
	r := httptest.NewRequest(http.MethodPost, "/stripe", strings.NewReader(body))
	r.Header.Set("Stripe-Signature", signature(body, secret, time.Now()))
	a.provider.Webhook(a.Desks[0])(httptest.NewRecorder(), r)
	a.Rounds(1)
}

// aMinutePasses makes the next poll due, if events are expected.
func (a *account) aMinutePasses() {
	w := &a.provider.watch
	w.mu.Lock()
	w.polled = w.polled.Add(-pollSoonEvery)
	w.mu.Unlock()
	a.Rounds(1)
}

func (a *account) wantWithdrawal(dollars int64, says string) {
	a.Helper()
	if err := a.Withdraw(usd, dollars, "cash"); !strings.Contains(fmt.Sprint(err), says) {
		a.Errorf("withdraw %d: got %v, want %q", dollars, err, says)
	}
}

func TestSignatures(t *testing.T) {
	now := time.Now()
	for header, says := range map[string]string{
		signature("body", secret, now):                      "<nil>",
		signature("body", secret, now) + ",v1=00,v0=00":     "<nil>",
		signature("other", secret, now):                     "no signature matches",
		signature("body", "whsec_2", now):                   "no signature matches",
		signature("body", secret, now.Add(-10*time.Minute)): "older than",
		"": "missing",
	} {
		if err := verify(header, []byte("body"), secret, now); !strings.Contains(fmt.Sprint(err), says) {
			t.Errorf("%q: got %v, want %s", header, err, says)
		}
	}
}

func TestAWrongSecretShowsAndLosesNoPayment(t *testing.T) {
	a := newAccount(t, 0)
	a.event("whsec_of_a_stranger")
	a.aMinutePasses()
	if err := a.provider.watch.trouble(); err != nil {
		t.Errorf("a forged event alone is trouble: %v", err)
	}
	a.set("checkout/sessions", a.session("pi_1", time.Now()))
	a.event("whsec_rolled")
	a.aMinutePasses()
	a.AwaitDollars("customer/acme", 100)
	a.AwaitStatus("check stripe.webhook_secret_file")
	a.event(secret)
	a.AwaitStatus("")
}

func TestM15_CardMoneyWaitsAndAnInquiryStopsPayouts(t *testing.T) {
	a := newAccount(t, 24*time.Hour)
	a.set("checkout/sessions", a.session("pi_2", time.Now()), a.session("pi_1", time.Now().Add(-25*time.Hour)))
	a.event(secret)
	a.AwaitDollars("customer/acme", 200)
	a.wantWithdrawal(101, "can withdraw 100")

	for _, step := range [][2]string{{"warning_needs_response", "du_1:open"}, {"warning_closed", "<nil>"}} {
		a.set("disputes", fields{"id": "du_1", "object": "dispute", "currency": "usd", "amount": 10000, "payment_intent": "pi_1", "status": step[0]})
		a.event(secret)
		a.wantWithdrawal(100, step[1])
	}
	a.mu.Lock()
	a.refusals = 2
	a.mu.Unlock()
	a.WantReconciled()
}
