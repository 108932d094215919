package daemon

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"sync"
)

// orderLocator adds the order's URL to the response to a finalize request. x/crypto/acme
// expects it in Location, but RFC 8555 doesn't require that, and some authorities leave it
// out.
type orderLocator struct {
	next http.RoundTripper

	mu sync.Mutex
	at map[string]string // order URLs by finalize URL
}

// ordersMax bounds what is remembered, answerMax an answer of the authority.
const (
	ordersMax = 1000
	answerMax = 1 << 20
)

func (o *orderLocator) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := o.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	at := resp.Header.Get("Location")
	if at == "" {
		if order, ok := o.at[req.URL.String()]; ok {
			resp.Header.Set("Location", order)
		}
		return resp, nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, answerMax))
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	var order struct{ Finalize string }
	if json.Unmarshal(body, &order) == nil && order.Finalize != "" {
		if o.at == nil || len(o.at) >= ordersMax {
			o.at = map[string]string{}
		}
		o.at[order.Finalize] = at
	}
	return resp, nil
}
