// Package stripe takes payments through Stripe Checkout.
//
// A webhook only says which payment to look at. What is booked comes from Stripe's API, as it stands then,
// so events may come twice, late, in any order or not at all.
package stripe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

// Config is the block `stripe` of the cashier's configuration.
type Config struct {
	KeyFile           string `hcl:"key_file"`
	WebhookSecretFile string `hcl:"webhook_secret_file"`
	Min               string `hcl:"min,optional"`
	Max               string `hcl:"max,optional"`
	API               string `hcl:"api,optional"`
	WithdrawAfter     string `hcl:"withdraw_after,optional"`
}

// Provider implements cashier.Provider.
type Provider struct {
	api, key      string
	webhookSecret string
	least, most   int64 // of one payment, in nUSD
	withdrawAfter time.Duration
	watch         watch
}

// New reads a configuration. The provider is usable if s has no fault.
func New(c *Config, s *cashier.Settings) *Provider {
	p := &Provider{
		api:           strings.TrimRight(s.URL("stripe.api", cmp.Or(c.API, "https://api.stripe.com")), "/"),
		key:           s.Secret("stripe.key_file", c.KeyFile),
		webhookSecret: s.Secret("stripe.webhook_secret_file", c.WebhookSecretFile),
		least:         s.Amount("stripe.min", money.USD, cmp.Or(c.Min, "5")),
		most:          s.Amount("stripe.max", money.USD, cmp.Or(c.Max, "10000")),
	}
	wait, err := time.ParseDuration(cmp.Or(c.WithdrawAfter, "0"))
	s.Want(err == nil && wait >= 0, "stripe.withdraw_after", "a time such as 720h, or 0", c.WithdrawAfter)
	p.withdrawAfter = wait
	p.watch.polled = time.Now()
	s.Want(p.key == "" || strings.HasPrefix(p.key, "sk_") || strings.HasPrefix(p.key, "rk_"), "stripe.key_file", "a file with a key that begins with sk_ or rk_", c.KeyFile)
	s.Want(p.webhookSecret == "" || strings.HasPrefix(p.webhookSecret, "whsec_"), "stripe.webhook_secret_file", "a file with a secret that begins with whsec_", c.WebhookSecretFile)
	s.Want(0 < p.least && p.least <= p.most, "stripe.min", "more than 0 and at most max", money.Number(money.USD, p.least))
	return p
}

// Name implements cashier.Provider.
func (*Provider) Name() string { return "stripe" }

// ownRef matches the ids of payments, refunds and disputes.
var ownRef = regexp.MustCompile(`^(pi|re|pyr|dp|du|pdp)_`)

// Owns implements cashier.Provider.
func (*Provider) Owns(ref string) bool { return ownRef.MatchString(ref) }

// Cents reads an amount in USD that a customer wants to pay.
func (p *Provider) Cents(text string) (int64, error) {
	n, err := money.ParsePositive(money.USD, "amount", text)
	if err == nil && (n%cashier.Cent != 0 || n < p.least || n > p.most) {
		err = fmt.Errorf("amount: want whole cents from %s to %s, got %s", money.Number(money.USD, p.least), money.Format(money.USD, p.most), money.Number(money.USD, n))
	}
	return n / cashier.Cent, err
}

// Checkout opens a session and returns its page. The session's metadata keep cluster, customer and amount, so the
// cashier has nothing to store.
func (p *Provider) Checkout(ctx context.Context, books *cashier.Books, customer string, cents int64, successURL, cancelURL string) (string, error) {
	cluster, err := books.Cluster()
	if err != nil {
		return "", err
	}
	p.watch.expectEvents()
	var created struct{ URL string }
	err = p.call(ctx, http.MethodPost, "checkout/sessions", url.Values{
		"mode": {"payment"}, "success_url": {successURL}, "cancel_url": {cancelURL}, "client_reference_id": {customer},
		"metadata[joule_cluster]": {cluster}, "metadata[joule_customer]": {customer}, "metadata[joule_cents]": {fmt.Sprint(cents)},
		"line_items[0][quantity]":                       {"1"},
		"line_items[0][price_data][currency]":           {"usd"},
		"line_items[0][price_data][unit_amount]":        {fmt.Sprint(cents)},
		"line_items[0][price_data][product_data][name]": {"Joule balance of " + customer},
	}, &created)
	if err == nil && created.URL == "" {
		err = errors.New("stripe: the session has no url")
	}
	return created.URL, err
}
