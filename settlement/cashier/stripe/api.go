package stripe

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/joulecloud/joule/settlement/cashier"
)

const (
	apiVersion     = "2026-08-26.dahlia" // so that answers don't depend on the account's settings
	answerBytesMax = 32 << 20
)

type object struct {
	ID       string
	Currency string
}

func (o object) id() string { return o.ID }

type session struct {
	object
	AmountTotal   int64  `json:"amount_total"`
	PaymentStatus string `json:"payment_status"`
	Metadata      map[string]string
	PaymentIntent struct {
		object
		AmountReceived int64 `json:"amount_received"`
	} `json:"payment_intent"`
}

// reversal is a refund or a dispute.
type reversal struct {
	object
	Object              string
	Amount              int64
	Status              string
	PaymentIntent       string                   `json:"payment_intent"`
	BalanceTransactions []struct{ Amount int64 } `json:"balance_transactions"` // of a dispute
}

// apiError is a refusal by Stripe.
type apiError struct{ Code, Message string }

func (e apiError) Error() string { return e.Message }

func (p *Provider) call(ctx context.Context, method, path string, params url.Values, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, cashier.CallTimeout)
	defer cancel()
	address, body := p.api+"/v1/"+path, params.Encode()
	if method == http.MethodGet {
		address, body = address+"?"+body, ""
	}
	req, err := http.NewRequestWithContext(ctx, method, address, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + p.key}, "Stripe-Version": {apiVersion}, "Content-Type": {"application/x-www-form-urlencoded"}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return fmt.Errorf("stripe: %w", err)
	}
	defer func() { _ = resp.Body.Close() }()
	decoder := json.NewDecoder(io.LimitReader(resp.Body, answerBytesMax))
	if resp.StatusCode != http.StatusOK {
		var refusal struct{ Error apiError }
		_ = decoder.Decode(&refusal) // a proxy's page has only its status
		return fmt.Errorf("stripe: %s: %s: %w", path, resp.Status, refusal.Error)
	}
	if err := decoder.Decode(answer); err != nil {
		return fmt.Errorf("stripe: %s: %w", path, err)
	}
	return nil
}

// list returns all pages of a list.
func list[T interface{ id() string }](ctx context.Context, p *Provider, path string, filter url.Values, expand ...string) (all []T, _ error) {
	params := url.Values{"limit": {"100"}, "expand[]": expand}
	maps.Copy(params, filter)
	for {
		var page struct {
			Data    []T
			HasMore bool `json:"has_more"`
		}
		if err := p.call(ctx, http.MethodGet, path, params, &page); err != nil {
			return nil, err
		}
		if all = append(all, page.Data...); !page.HasMore || len(page.Data) == 0 {
			return all, nil
		}
		params.Set("starting_after", all[len(all)-1].id())
	}
}
