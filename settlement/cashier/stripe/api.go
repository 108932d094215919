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
	Created       int64  // in Unix seconds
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
		err := fmt.Errorf("stripe: %s: %s: %w", path, resp.Status, refusal.Error)
		if resp.StatusCode == http.StatusTooManyRequests {
			return cashier.NewRateLimit(err, resp.Header)
		}
		return err
	}
	if err := decoder.Decode(answer); err != nil {
		return fmt.Errorf("stripe: %s: %w", path, err)
	}
	return nil
}

// query is a filter for the API's lists.
type query struct {
	desk      *cashier.Desk
	filter    url.Values
	resumable bool // it is the comparison's
}

// list returns all pages of a list.
func list[T interface{ id() string }](ctx context.Context, p *Provider, path string, q query, expand ...string) ([]T, error) {
	read := func(cursor string) (cashier.Page[T], error) {
		params := url.Values{"limit": {"100"}, "expand[]": expand}
		maps.Copy(params, q.filter)
		if cursor != "" {
			params.Set("starting_after", cursor)
		}
		var answer struct {
			Data    []T
			HasMore bool `json:"has_more"`
		}
		err := cashier.BackOff(ctx, func() error { return p.call(ctx, http.MethodGet, path, params, &answer) })
		if len(answer.Data) > 0 {
			cursor = answer.Data[len(answer.Data)-1].id()
		}
		return cashier.Page[T]{Rows: answer.Data, Cursor: cursor, Last: !answer.HasMore || len(answer.Data) == 0}, err
	}
	if q.resumable {
		return cashier.ReadPages(q.desk, path, read)
	}
	var all []T
	for cursor := ""; ; {
		page, err := read(cursor)
		if err != nil {
			return nil, err
		}
		all, cursor = append(all, page.Rows...), page.Cursor
		if page.Last {
			return all, nil
		}
	}
}
