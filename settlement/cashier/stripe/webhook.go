package stripe

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
)

const (
	eventBytesMax   = 1 << 20
	signatureMaxAge = 5 * time.Minute // Stripe signs each repeat anew
	lookupsPerRound = 50              // then the desk books what they found

	announced cashier.Table[int] = "stripe: announced" // how many events have named a payment since it was last read
)

// verify checks the header Stripe-Signature against the raw body. It has a signature for each active secret.
func verify(header string, body []byte, secret string, now time.Time) error {
	fields := map[string][]string{}
	for field := range strings.SplitSeq(header, ",") {
		name, value, _ := strings.Cut(field, "=")
		fields[name] = append(fields[name], value)
	}
	signed, err := strconv.ParseInt(cmp.Or(fields["t"]...), 10, 64)
	if err != nil {
		return errors.New("header Stripe-Signature: missing, or without a time")
	}
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(fmt.Appendf(nil, "%d.%s", signed, body))
	want, found := fmt.Appendf(nil, "%x", mac.Sum(nil)), false
	for _, signature := range fields["v1"] {
		found = found || hmac.Equal([]byte(signature), want)
	}
	switch {
	case !found:
		return errors.New("header Stripe-Signature: no signature matches the body and the webhook's secret")
	case now.Sub(time.Unix(signed, 0)) > signatureMaxAge:
		return errors.New("header Stripe-Signature: older than 5 minutes by this machine's clock")
	}
	return nil
}

// readEvent returns the payment that a webhook is about, or "". Its errors quote nothing from the request.
func (p *Provider) readEvent(w http.ResponseWriter, r *http.Request) (string, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, eventBytesMax))
	if err != nil {
		return "", errors.New("body: cut short, or above 1 MiB")
	}
	if err := verify(r.Header.Get("Stripe-Signature"), body, p.webhookSecret, time.Now()); err != nil {
		return "", err
	}
	var event struct {
		Data struct {
			Object struct {
				PaymentIntent string `json:"payment_intent"`
			}
		}
	}
	if json.Unmarshal(body, &event) != nil {
		return "", errors.New("body: not an event")
	}
	return event.Data.Object.PaymentIntent, nil
}

// Webhook answers an event with 200 once its payment is noted on disk. Anybody can call it, so it logs each
// cause of a refusal once an hour.
func (p *Provider) Webhook(d *cashier.Desk) http.HandlerFunc {
	var logged sync.Map
	return func(w http.ResponseWriter, r *http.Request) {
		payment, err := p.readEvent(w, r)
		p.watch.noteEvent(err)
		if err != nil {
			if _, known := logged.LoadOrStore(err.Error(), true); !known {
				d.Log.Warn("webhook refused", "from", r.RemoteAddr, "why", err)
				time.AfterFunc(time.Hour, func() { logged.Delete(err.Error()) })
			}
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
		if payment == "" {
			return
		}
		if err := d.Store.Do(func(tx *cashier.Tx) { announce(tx, payment) }); err != nil {
			d.Log.Error("webhook not stored", "payment", payment, "error", err)
			http.Error(w, "not stored", http.StatusServiceUnavailable)
		}
		d.Wake()
	}
}

func announce(tx *cashier.Tx, payment string) {
	events, _ := announced.Get(tx, payment)
	announced.Put(tx, payment, events+1)
}

// Collect implements cashier.Provider.
func (p *Provider) Collect(ctx context.Context, d *cashier.Desk) error {
	pollErr := p.pollIfDue(ctx, d)
	lookUpErr := p.lookUpAnnounced(ctx, d)
	return errors.Join(pollErr, lookUpErr, p.watch.trouble())
}

// lookUpAnnounced reads the payments that events have named. A map's order is random, so a payment that fails
// doesn't starve the others.
func (p *Provider) lookUpAnnounced(ctx context.Context, d *cashier.Desk) error {
	due := map[string]int{}
	err := d.Store.Do(func(tx *cashier.Tx) {
		for payment, events := range announced.All(tx) {
			due[payment] = events
			if len(due) == lookupsPerRound {
				break
			}
		}
	})
	for payment, events := range due {
		if err := p.lookUp(ctx, d, payment, events); err != nil {
			return err
		}
	}
	if len(due) == lookupsPerRound {
		d.Wake()
	}
	return err
}

func (p *Provider) lookUp(ctx context.Context, d *cashier.Desk, payment string, events int) error {
	found, err := p.payments(ctx, query{desk: d, filter: url.Values{"payment_intent": {payment}}})
	if refusal, ok := errors.AsType[apiError](err); ok && refusal.Code == "resource_missing" {
		d.Log.Warn("webhook about a payment that the key's account doesn't have", "payment", payment)
	} else if err != nil {
		return err
	}
	return d.Store.Do(func(tx *cashier.Tx) {
		d.Receive(tx, found...)
		if now, _ := announced.Get(tx, payment); now == events { // else the payment changed while it was read
			announced.Delete(tx, payment)
		}
	})
}
